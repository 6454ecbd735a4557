import { useState } from "preact/hooks";
import { send } from "../../lib/api";
import { topicApi } from "../../lib/url";
import { FormDialog } from "../../ui/Dialog";
import { Checkbox, Input } from "../../ui/Field";
import { Notice } from "../../ui/Notice";
import { toast } from "../../ui/Toasts";
import { type Config, readable } from "./config";

const CAN_LOSE_RECORDS = /^(retention\.|cleanup\.policy$|unclean\.)/;

interface Props {
  topic: string;
  config: Config;
  onChange(): void;
  onClose(): void;
}

export function EditConfig({ topic, config: { name, value: current, source }, onChange, onClose }: Props) {
  const [value, setValue] = useState(current ?? "");
  const [reset, setReset] = useState(false);
  const risky = CAN_LOSE_RECORDS.test(name);

  async function save() {
    await send("PATCH", topicApi(topic), { configs: { [name]: reset ? null : value } });
    toast(`${reset ? "Reset" : "Changed"} ${name}`);
    onChange();
    onClose();
  }

  return (
    <FormDialog title={`Edit ${name}`} action="Save" destructive={risky} onSubmit={save} onClose={onClose}>
      <Input label="Value" hint={readable(name, value)} disabled={reset} value={value} onValue={setValue} />
      {source === "topic" && (
        <Checkbox label="Remove the topic's value and use the default" value={reset} onValue={setReset} />
      )}
      {risky && (
        <Notice tone="warning">This config decides which records are kept. Deleted records cannot be restored.</Notice>
      )}
    </FormDialog>
  );
}
