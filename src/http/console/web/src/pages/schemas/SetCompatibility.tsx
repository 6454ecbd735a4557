import { useState } from "preact/hooks";
import { send } from "../../lib/api";
import type { Subject } from "../../types";
import { FormDialog } from "../../ui/Dialog";
import { Select } from "../../ui/Field";
import { toast } from "../../ui/Toasts";
import { subjectApi } from "./schema";

const LEVELS: Record<string, string> = {
  "": "The subject follows the level of its context or of the registry.",
  BACKWARD: "A new schema must read the records of the latest version. Upgrade consumers first.",
  BACKWARD_TRANSITIVE: "A new schema must read the records of all versions. Upgrade consumers first.",
  FORWARD: "The latest version must read the records of a new schema. Upgrade producers first.",
  FORWARD_TRANSITIVE: "All versions must read the records of a new schema. Upgrade producers first.",
  FULL: "A new schema and the latest version must read each other's records.",
  FULL_TRANSITIVE: "A new schema and all versions must read each other's records.",
  NONE: "Any valid schema is accepted, even one that breaks consumers.",
};

export function SetCompatibility({
  subject,
  onChange,
  onClose,
}: {
  subject: Subject;
  onChange(): void;
  onClose(): void;
}) {
  const [level, setLevel] = useState(subject.inherits_compatibility ? "" : (subject.compatibility ?? ""));

  async function save() {
    await send("PATCH", subjectApi(subject.name), { compatibility: level || null });
    toast("Set the compatibility");
    onChange();
    onClose();
  }

  const options = Object.keys(LEVELS).map((name): [string, string] => [name, name || "Inherit"]);
  return (
    <FormDialog title="Set compatibility" action="Save" onSubmit={save} onClose={onClose}>
      <Select label="Level" value={level} onValue={setLevel} options={options} />
      <p>{LEVELS[level]}</p>
    </FormDialog>
  );
}
