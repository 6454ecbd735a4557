import { useEffect, useRef, useState } from "preact/hooks";
import { send } from "../lib/api";
import { useSubmit } from "../lib/useSubmit";
import type { Session } from "../types";
import { Button } from "../ui/Button";
import { Input, Segmented } from "../ui/Field";
import { Notice } from "../ui/Notice";
import { Prose } from "../ui/Prose";
import { Brand } from "./Brand";

function Credentials({ login, onLogin }: { login: Session["login"]; onLogin(): void }) {
  const [method, setMethod] = useState(login === "token" ? "token" : "password");
  const [user, setUser] = useState("");
  const [password, setPassword] = useState("");
  const [token, setToken] = useState("");
  const { submit, busy, error } = useSubmit(async () => {
    await send("POST", "/v1/session", method === "token" ? { token: token.trim() } : { user, password });
    onLogin();
  });
  const form = useRef<HTMLFormElement>(null);
  useEffect(() => form.current?.querySelector("input")?.focus(), []);

  return (
    <form ref={form} onSubmit={submit} aria-busy={busy}>
      <p class="muted">Use your Kafka credentials. The console can do what your ACLs allow.</p>
      {login === "password_or_token" && (
        <Segmented
          label="Method"
          value={method}
          onValue={setMethod}
          options={[
            ["password", "Password"],
            ["token", "Token"],
          ]}
        />
      )}
      {method === "token" ? (
        <Input label="OAuth token" type="password" autocomplete="off" required value={token} onValue={setToken} />
      ) : (
        <>
          <Input label="User" autocomplete="username" required value={user} onValue={setUser} />
          <Input
            label="Password"
            type="password"
            autocomplete="current-password"
            required
            value={password}
            onValue={setPassword}
          />
        </>
      )}
      {error && (
        <Notice tone="critical">
          <Prose value={error} />
        </Notice>
      )}
      <Button type="submit" kind="primary" aria-disabled={busy}>
        Log in
      </Button>
    </form>
  );
}

export function Login({ session, onLogin }: { session: Session; onLogin(): void }) {
  useEffect(() => {
    document.title = "Log in · Ringmain";
  }, []);
  return (
    <main class="entrance">
      <Brand />
      <div class="card login">
        <h1>Log in</h1>
        {session.login === "certificate" ? (
          <p>
            This cluster identifies users by client certificate. Install yours in the browser, then reload the page.
          </p>
        ) : session.login === "kerberos" ? (
          <p>
            This listener offers only Kerberos, and the console takes a password, a token or a certificate. Ask an
            administrator to add SCRAM-SHA-512 to <code>sasl.enabled.mechanisms</code>, or use the <code>ringmain</code>{" "}
            commands with your ticket.
          </p>
        ) : (
          <Credentials login={session.login} onLogin={onLogin} />
        )}
      </div>
    </main>
  );
}
