import { useState } from "preact/hooks";
import { send } from "../../lib/api";
import { navigate } from "../../lib/router";
import { topicApi } from "../../lib/url";
import { FormDialog } from "../../ui/Dialog";
import { Input } from "../../ui/Field";
import { toast } from "../../ui/Toasts";

export function DeleteTopic({ name, onClose }: { name: string; onClose(): void }) {
  const [typed, setTyped] = useState("");

  async function remove() {
    await send("DELETE", topicApi(name));
    toast(`Deleted ${name}`);
    navigate("#/topics");
  }

  return (
    <FormDialog
      title="Delete topic"
      action="Delete"
      destructive
      disabled={typed !== name}
      onSubmit={remove}
      onClose={onClose}
    >
      <p>
        This deletes <code>{name}</code> and all of its records, on every node. It cannot be undone.
      </p>
      <Input label="Type the topic's name to confirm" value={typed} onValue={setTyped} />
    </FormDialog>
  );
}
