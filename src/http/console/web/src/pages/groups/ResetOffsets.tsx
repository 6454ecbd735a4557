import { useState } from "preact/hooks";
import { asApiError, send } from "../../lib/api";
import { plural, timeInput } from "../../lib/format";
import { groupApi } from "../../lib/url";
import type { Group, Reset, ResetRequest } from "../../types";
import { FormDialog } from "../../ui/Dialog";
import { Checkbox, Input, Select } from "../../ui/Field";
import { Notice } from "../../ui/Notice";
import { toast } from "../../ui/Toasts";
import { ResetPreview } from "./ResetPreview";

type Target = Exclude<ResetRequest["to"], "offsets">;

interface Form {
  topic: string;
  partitions: string;
  to: Target;
  value: string;
}

const TARGETS: [Target, string][] = [
  ["earliest", "Earliest offset"],
  ["latest", "Latest offset"],
  ["time", "A time"],
  ["offset", "An offset"],
  ["shift", "Shift by"],
];

const VALUE_FIELDS: Partial<Record<Target, { label: string; type: string; min?: number; placeholder?: string }>> = {
  time: { label: "Time", type: "datetime-local" },
  offset: { label: "Offset", type: "number", min: 0 },
  shift: { label: "Offsets", type: "number", placeholder: "Negative goes back" },
};

interface Preview {
  form: Form;
  rows: Reset["partitions"];
  /** The targets have moved since an earlier preview, as the end of a busy topic does. They may then move again. */
  isMoving: boolean;
}

const targets = (rows: Reset["partitions"]) => rows.map(({ target }) => target).join();

function previewRequest({ topic, partitions, to, value }: Form): ResetRequest {
  return {
    topic,
    partitions: partitions.match(/\d+/g)?.map(Number),
    to,
    value: VALUE_FIELDS[to] && (to === "time" ? new Date(value).getTime() : Number(value)),
    execute: false,
  };
}

export function ResetOffsets({ group, onChange, onClose }: { group: Group; onChange(): void; onClose(): void }) {
  const [topics] = useState(() => [...new Set(group.offsets.map(({ topic }) => topic))]);
  const [form, setForm] = useState<Form>({ topic: topics[0] ?? "", partitions: "", to: "earliest", value: "" });
  const [preview, setPreview] = useState<Preview>();
  // Any edit, even while the preview loads, makes it void.
  const rows = preview?.form === form ? preview.rows : undefined;
  // Without this step, a double click on Preview would execute the reset.
  const [confirmed, setConfirmed] = useState(false);
  const isShare = group.protocol === "share";
  const edit = (part: Partial<Form>) => setForm({ ...form, ...part });
  const reset = (request: ResetRequest) => send<Reset>("POST", groupApi(group.id, "/reset"), request);

  async function loadPreview() {
    setConfirmed(false);
    const { partitions } = await reset(previewRequest(form));
    setPreview({ form, rows: partitions, isMoving: rows !== undefined && targets(rows) !== targets(partitions) });
  }

  async function submit() {
    if (!rows) return loadPreview();
    const expected = rows.map(({ partition, current, target }) => ({
      partition,
      current,
      target: preview?.isMoving ? undefined : target,
    }));
    try {
      await reset({ ...previewRequest(form), expected, execute: true });
    } catch (error) {
      if (asApiError(error).code === "preview_outdated") await loadPreview();
      throw error;
    }
    toast(`${isShare ? "Set" : "Committed"} ${plural(rows.length, "offset")} for the group`);
    onChange();
    onClose();
  }

  const valueField = VALUE_FIELDS[form.to];
  const active = group.members.length > 0;
  return (
    <FormDialog
      title="Reset offsets"
      action={rows ? `Reset ${plural(rows.length, "offset")}` : "Preview"}
      destructive={rows !== undefined}
      disabled={rows && (active || !confirmed)}
      onSubmit={submit}
      onClose={onClose}
    >
      <div class="field-row">
        {topics.length > 0 ? (
          <Select
            label="Topic"
            value={form.topic}
            onValue={(topic) => edit({ topic })}
            options={topics.map((topic) => [topic, topic])}
          />
        ) : (
          <Input label="Topic" required value={form.topic} onValue={(topic) => edit({ topic })} />
        )}
        <Input
          label="Partitions"
          placeholder="All, or a list such as 0, 2"
          pattern="[0-9, ]*"
          value={form.partitions}
          onValue={(partitions) => edit({ partitions })}
        />
      </div>
      <div class="field-row">
        <Select
          label="Reset to"
          value={form.to}
          onValue={(to) => edit({ to, value: to === "time" ? timeInput(Date.now()) : "" })}
          options={TARGETS}
        />
        {valueField && (
          <Input {...valueField} step={1} required value={form.value} onValue={(value) => edit({ value })} />
        )}
      </div>
      {active && (
        <Notice tone="warning">
          The group has {plural(group.members.length, "member")}. Stop its consumers before you reset its offsets.
        </Notice>
      )}
      {rows && <ResetPreview rows={rows} />}
      {rows && preview?.isMoving && (
        <Notice tone="warning">
          The new offsets are moving. The reset will use those of the moment at which you confirm it.
        </Notice>
      )}
      {rows && !active && (
        <Checkbox
          label={isShare ? "Start here, and forget all later acknowledgements" : "Commit these offsets for the group"}
          value={confirmed}
          onValue={setConfirmed}
        />
      )}
    </FormDialog>
  );
}
