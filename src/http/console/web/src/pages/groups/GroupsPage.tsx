import { plural } from "../../lib/format";
import { url } from "../../lib/url";
import { usePoll } from "../../lib/usePoll";
import type { GroupSummary, Incomplete, Page } from "../../types";
import { Card } from "../../ui/Card";
import { Loaded } from "../../ui/Loaded";
import { Missing } from "../../ui/Missing";
import { Empty } from "../../ui/Notice";
import { PageHeader } from "../../ui/PageHeader";
import { Pager } from "../../ui/Pager";
import { SearchBox } from "../../ui/SearchBox";
import { useListParams } from "../../ui/Table";
import { GroupTable } from "./GroupTable";

export function GroupsPage() {
  const list = useListParams();
  const { search } = list;
  const groups = usePoll<Page<GroupSummary> & Incomplete>(url("/v1/groups", list), 3000);
  return (
    <>
      <PageHeader title="Groups" />
      <div class="toolbar">
        <SearchBox label="Search groups" />
        <span class="total">{groups.data && plural(groups.data.total, "group")}</span>
      </div>
      <Loaded resource={groups}>
        {({ items, total, errors }) => (
          <>
            <Missing errors={errors} />
            <Card>
              {total > 0 && <GroupTable groups={items} />}
              {total === 0 && search && <Empty icon="search" title="No group matches" />}
              {total === 0 && !search && (
                <Empty title="No groups">A group appears when a consumer joins it or commits an offset.</Empty>
              )}
              <Pager total={total} />
            </Card>
          </>
        )}
      </Loaded>
    </>
  );
}
