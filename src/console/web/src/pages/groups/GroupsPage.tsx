import { count, plural, UNKNOWN } from "../../lib/format";
import { useRoute } from "../../lib/router";
import { url } from "../../lib/url";
import { usePoll } from "../../lib/usePoll";
import type { GroupSummary, Incomplete, Page } from "../../types";
import { Card } from "../../ui/Card";
import { Loaded } from "../../ui/Loaded";
import { Meter } from "../../ui/Meter";
import { Missing } from "../../ui/Missing";
import { Empty } from "../../ui/Notice";
import { PageHeader } from "../../ui/PageHeader";
import { Pager, usePage } from "../../ui/Pager";
import { SearchBox } from "../../ui/SearchBox";
import { type Column, Table } from "../../ui/Table";
import { GroupName, Name } from "../../ui/Text";
import { GroupState } from "./GroupState";

function GroupTable({ groups }: { groups: GroupSummary[] }) {
  const highest = Math.max(...groups.map(({ lag }) => lag ?? 0));
  const columns: Column<GroupSummary>[] = [
    { title: "Group", kind: "wide", cell: ({ id }) => <GroupName id={id} /> },
    { title: "State", cell: ({ state }) => <GroupState state={state} /> },
    { title: "Protocol", cell: ({ protocol }) => <Name value={protocol} /> },
    { title: "Members", kind: "number", cell: ({ members }) => count(members) },
    {
      title: "Lag",
      kind: "measure",
      cell: ({ lag }) => (lag === null ? UNKNOWN : <Meter share={lag / highest}>{count(lag)}</Meter>),
    },
  ];
  return <Table label="Groups" columns={columns} rows={groups} rowKey={({ id }) => id} />;
}

export function GroupsPage() {
  const search = useRoute().params.get("search");
  const groups = usePoll<Page<GroupSummary> & Incomplete>(url("/v1/groups", { search, ...usePage() }), 3000);
  return (
    <>
      <PageHeader title="Groups" />
      <div class="toolbar">
        <SearchBox label="Search groups" />
        <span class="total">{groups.data && `${plural(groups.data.total, "group")}, highest lag first`}</span>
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
