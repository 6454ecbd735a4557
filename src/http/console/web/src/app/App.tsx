import { useEffect } from "preact/hooks";
import { loginDemands } from "../lib/api";
import { Restriction } from "../lib/session";
import { usePoll } from "../lib/usePoll";
import type { Session } from "../types";
import { Loaded } from "../ui/Loaded";
import { Login } from "./Login";
import { Shell } from "./Shell";

export function App() {
  const resource = usePoll<Session>("/v1/session", 10_000);
  const { data: session, reload } = resource;
  useEffect(() => loginDemands.subscribe(reload), [reload]);

  if (!session) {
    return (
      <main class="entrance">
        <Loaded resource={resource}>{() => null}</Loaded>
      </main>
    );
  }
  if (session.login !== "none" && session.principal === null) return <Login session={session} onLogin={reload} />;
  return (
    <Restriction.Provider value={session.restricted}>
      <Shell key={session.principal} session={session} onLogout={reload} />
    </Restriction.Provider>
  );
}
