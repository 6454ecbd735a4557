import { useState } from "preact/hooks";
import { send } from "../../lib/api";
import { plural } from "../../lib/format";
import { topicApi } from "../../lib/url";
import type { Topic } from "../../types";
import { FormDialog } from "../../ui/Dialog";
import { Input } from "../../ui/Field";
import { Notice } from "../../ui/Notice";
import { toast } from "../../ui/Toasts";

export function AddPartitions({ topic, onChange, onClose }: { topic: Topic; onChange(): void; onClose(): void }) {
  const current = topic.partitions.total;
  const [total, setTotal] = useState(String(current + 1));

  async function add() {
    await send("PATCH", topicApi(topic.name), { partitions: Number(total) });
    toast(`${topic.name} has ${plural(Number(total), "partition")}`);
    onChange();
    onClose();
  }

  return (
    <FormDialog title="Add partitions" action="Add" onSubmit={add} onClose={onClose}>
      <Input
        label="New total"
        hint={`The topic has ${plural(current, "partition")}.`}
        type="number"
        min={current + 1}
        required
        value={total}
        onValue={setTotal}
      />
      <Notice tone="warning">
        Partitions cannot be removed again. Keys will map to other partitions, so a key's new records may be consumed
        before its old ones.
      </Notice>
    </FormDialog>
  );
}
