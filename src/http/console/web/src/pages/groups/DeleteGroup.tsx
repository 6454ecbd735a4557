import { send } from "../../lib/api";
import { plural } from "../../lib/format";
import { navigate } from "../../lib/router";
import { groupApi } from "../../lib/url";
import type { Group } from "../../types";
import { FormDialog } from "../../ui/Dialog";
import { Notice } from "../../ui/Notice";
import { Code } from "../../ui/Text";
import { toast } from "../../ui/Toasts";

export function DeleteGroup({ group: { id, protocol, members }, onClose }: { group: Group; onClose(): void }) {
  const isActive = members.length > 0;
  const [state, setting] =
    protocol === "share" ? ["acknowledgements", "share.auto.offset.reset"] : ["committed offsets", "auto.offset.reset"];

  async function remove() {
    await send("DELETE", groupApi(id));
    toast(`Deleted ${id}`);
    navigate("#/groups");
  }

  return (
    <FormDialog
      title="Delete group"
      action="Delete"
      destructive
      disabled={isActive}
      onSubmit={remove}
      onClose={onClose}
    >
      <p>
        This deletes <Code value={id} /> and its {state} in all topics. A consumer that joins it later starts where its{" "}
        <code>{setting}</code> says. It cannot be undone.
      </p>
      {isActive && (
        <Notice tone="warning">The group has {plural(members.length, "member")}. Stop its consumers first.</Notice>
      )}
    </FormDialog>
  );
}
