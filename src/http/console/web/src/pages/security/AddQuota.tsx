import { useState } from "preact/hooks";
import { send } from "../../lib/api";
import { FormDialog } from "../../ui/Dialog";
import { Checkbox, Input, Select } from "../../ui/Field";
import { toast } from "../../ui/Toasts";
import type { Change } from "./List";
import { ADDRESS_QUOTA, PARTS, type Part, QUOTAS } from "./quota";

const SCOPES: [string, string][] = [
  ["user", "A user"],
  ["client-id", "A client ID"],
  ["user,client-id", "A client ID of a user"],
  ["ip", "An IP address"],
];

export function AddQuota({ onChange, onClose }: Change) {
  const [scope, setScope] = useState("user");
  // Null is the default.
  const [names, setNames] = useState<Record<Part, string | null>>({ user: "", "client-id": "", ip: "" });
  const [clientKey, setClientKey] = useState("producer_byte_rate");
  const [limit, setLimit] = useState("");
  const parts = scope.split(",") as Part[];
  const key = scope === "ip" ? ADDRESS_QUOTA : clientKey;
  const keys = Object.keys(QUOTAS).filter((other) => (other === ADDRESS_QUOTA) === (scope === "ip"));

  async function save() {
    const entity = Object.fromEntries(parts.map((part) => [part, names[part]]));
    await send("PATCH", "/v1/quotas", { entity, quotas: { [key]: limit } });
    toast(`Set ${key}`);
    onChange();
    onClose();
  }

  return (
    <FormDialog title="Set quota" action="Save" onSubmit={save} onClose={onClose}>
      <Select label="Applies to" value={scope} onValue={setScope} options={SCOPES} />
      {parts.map((part) => {
        const setName = (name: string | null) => setNames((old) => ({ ...old, [part]: name }));
        return (
          <div key={part} class="field">
            <Input
              label={PARTS[part]}
              required
              disabled={names[part] === null}
              value={names[part] ?? ""}
              onValue={setName}
            />
            <Checkbox
              label="Each one that has no quota of its own"
              value={names[part] === null}
              onValue={(on) => setName(on ? null : "")}
            />
          </div>
        );
      })}
      <Select label="Quota" value={key} onValue={setClientKey} options={keys.map((key) => [key, key])} />
      <Input label="Limit" hint={QUOTAS[key]?.hint} required value={limit} onValue={setLimit} />
    </FormDialog>
  );
}
