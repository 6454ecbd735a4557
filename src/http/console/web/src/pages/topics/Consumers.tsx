import { url } from "../../lib/url";
import { usePoll } from "../../lib/usePoll";
import type { GroupSummary, Incomplete, Page } from "../../types";
import { Card } from "../../ui/Card";
import { Loaded } from "../../ui/Loaded";
import { Missing } from "../../ui/Missing";
import { Empty } from "../../ui/Notice";
import { Pager } from "../../ui/Pager";
import { useListParams } from "../../ui/Table";
import { GroupTable } from "../groups/GroupTable";

/** The groups that read a topic. */
export function Consumers({ name }: { name: string }) {
  const groups = usePoll<Page<GroupSummary> & Incomplete>(url("/v1/groups", { topic: name, ...useListParams() }), 3000);
  return (
    <Loaded resource={groups}>
      {({ items, total, errors }) => (
        <>
          <Missing errors={errors} />
          <Card>
            {total > 0 ? (
              <GroupTable groups={items} lagTitle="Lag in this topic" />
            ) : (
              <Empty title="No consumer groups">
                A group appears here when it is assigned a partition of this topic or commits an offset in it.
              </Empty>
            )}
            <Pager total={total} />
          </Card>
        </>
      )}
    </Loaded>
  );
}
