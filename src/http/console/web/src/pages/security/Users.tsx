import { useState } from "preact/hooks";
import { send } from "../../lib/api";
import { count } from "../../lib/format";
import { url } from "../../lib/url";
import type { User, Warned } from "../../types";
import { ChangeButton } from "../../ui/Button";
import { FormDialog } from "../../ui/Dialog";
import { Input, Select } from "../../ui/Field";
import { Notice } from "../../ui/Notice";
import { type Column, Table } from "../../ui/Table";
import { Code, Name } from "../../ui/Text";
import { toast } from "../../ui/Toasts";
import { type Change, List, useList } from "./List";
import { useLockout } from "./useLockout";

const MECHANISMS = ["SCRAM-SHA-256", "SCRAM-SHA-512"];

/** Creates a user, or changes the password of `user` for all its mechanisms. */
function SetPassword({ user, onChange, onClose }: Change & { user?: User }) {
  const [name, setName] = useState(user?.name ?? "");
  const [password, setPassword] = useState("");
  const [repeated, setRepeated] = useState("");
  const [mechanism, setMechanism] = useState("");
  const absent = MECHANISMS.filter((name) => !user?.credentials.some(({ mechanism }) => mechanism === name));

  async function save() {
    if (password !== repeated) throw new Error("The passwords differ.");
    await send(user ? "PATCH" : "POST", "/v1/users", { name, password, mechanism: mechanism || undefined });
    toast(user ? `Changed the password of ${name}` : `Created ${name}`);
    onChange();
    onClose();
  }

  const secret = { type: "password", autocomplete: "new-password", required: true } as const;
  return (
    <FormDialog
      title={user ? "Change password" : "Create user"}
      action={user ? "Save" : "Create"}
      onSubmit={save}
      onClose={onClose}
    >
      {user ? (
        <p>
          Open connections of <Code value={name} /> stay logged in until they have to re-authenticate. In the console,
          it must log in again at once.
        </p>
      ) : (
        <Input label="Name" hint="Without User:" required value={name} onValue={setName} />
      )}
      <Input label="Password" {...secret} value={password} onValue={setPassword} />
      <Input label="Repeat the password" {...secret} value={repeated} onValue={setRepeated} />
      {absent.length > 0 && (
        <Select
          label="Mechanism"
          value={mechanism}
          onValue={setMechanism}
          options={[
            ["", user ? "The one that the user has" : "Both"],
            ...absent.map((name): [string, string] => [name, user ? `That one, and ${name}` : name]),
          ]}
        />
      )}
      {!isSecureContext && <Notice tone="warning">Without TLS, the password crosses the network unencrypted.</Notice>}
    </FormDialog>
  );
}

function DeleteUser({ user: { name }, onChange, onClose }: Change & { user: User }) {
  const lockout = useLockout(() => send<Warned>("DELETE", url("/v1/users", { name, dry_run: true })));

  async function remove() {
    if (!(await lockout.isCleared())) return;
    await send("DELETE", url("/v1/users", { name }));
    toast(`Deleted ${name}`);
    onChange();
    onClose();
  }

  return (
    <FormDialog
      title="Delete user"
      action="Delete"
      destructive
      disabled={lockout.isBlocked}
      onSubmit={remove}
      onClose={onClose}
    >
      <p>
        <Code value={name} /> can then no longer log in. Its open connections are closed, and its delegation tokens are
        revoked. Its ACLs and quotas stay.
      </p>
      {lockout.notice}
    </FormDialog>
  );
}

export function Users() {
  const resource = useList<User>("/v1/users");
  const onChange = resource.reload;
  const mechanism = (title: string): Column<User> => ({
    title,
    cell: ({ credentials }) => {
      const credential = credentials.find(({ mechanism }) => mechanism === title);
      return credential ? `${count(credential.iterations)} iterations` : <span class="muted">No password</span>;
    },
  });
  const columns: Column<User>[] = [
    { title: "User", kind: "wide", sort: "name", cell: ({ name }) => <Name value={name} /> },
    ...MECHANISMS.map(mechanism),
    {
      title: "Actions",
      kind: "action",
      cell: (user) => (
        <>
          <a href={url("#/security", { tab: "acls", search: `User:${user.name}` })}>View ACLs</a>
          <ChangeButton dialog={(close) => <SetPassword user={user} onChange={onChange} onClose={close} />}>
            Change password
          </ChangeButton>
          <ChangeButton
            kind="danger"
            dialog={(close) => <DeleteUser user={user} onChange={onChange} onClose={close} />}
          >
            Delete
          </ChangeButton>
        </>
      ),
    },
  ];
  const add = (
    <ChangeButton kind="primary" icon="plus" dialog={(close) => <SetPassword onChange={onChange} onClose={close} />}>
      Create user
    </ChangeButton>
  );
  return (
    <List noun="user" resource={resource} add={add}>
      {(users) => <Table label="Users" columns={columns} rows={users} rowKey={({ name }) => name} defaultSort="name" />}
    </List>
  );
}
