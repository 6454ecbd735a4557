import { duration, latency, plural, UNKNOWN } from "../lib/format";
import { url } from "../lib/url";
import { usePoll } from "../lib/usePoll";
import type { Client, Clients } from "../types";
import { Badge } from "../ui/Badge";
import { Card } from "../ui/Card";
import { Loaded } from "../ui/Loaded";
import { Missing } from "../ui/Missing";
import { Empty } from "../ui/Notice";
import { PageHeader } from "../ui/PageHeader";
import { Pager } from "../ui/Pager";
import { SearchBox } from "../ui/SearchBox";
import { type Column, Table, useListParams } from "../ui/Table";
import { Name } from "../ui/Text";

const COLUMNS: Column<Client>[] = [
  { title: "Client id", kind: "wide", sort: "client_id", cell: (it) => <Name value={it.client_id} /> },
  { title: "Principal", sort: "principal", cell: (it) => <Name value={it.principal} /> },
  { title: "Address", sort: "address", cell: (it) => it.address },
  { title: "Software", sort: "software_name", cell: (it) => <Name value={it.software_name} /> },
  { title: "Version", sort: "software_version", cell: (it) => <Name value={it.software_version} /> },
  { title: "Requests", cell: (it) => it.latency?.requests ?? UNKNOWN },
  { title: "Latency", kind: "number", sort: "latency", cell: (it) => latency(it.latency?.mean_seconds) },
  { title: "Max", kind: "number", cell: (it) => latency(it.latency?.max_seconds) },
  {
    title: "Seen",
    kind: "number",
    sort: "idle_seconds",
    cell: (it) => (it.is_closed ? <Badge tone="neutral">closed</Badge> : `${duration(it.idle_seconds)} ago`),
  },
];

function Content({ clients, search }: { clients: Clients; search: string | null }) {
  if (!clients.has_subscription) {
    return (
      <Empty title="No subscription to client metrics">
        Run <code>ringmain config client-metrics all --metrics '*' --interval 30s</code>, then restart the clients.
      </Empty>
    );
  }
  if (clients.total === 0 && search) return <Empty icon="search" title="No client matches" />;
  if (clients.total === 0) {
    return (
      <Empty title="No client has reported">
        Kafka's Java clients report from version 3.7, and librdkafka from 2.5. Restart those that started before the
        first subscription.
      </Empty>
    );
  }
  return (
    <>
      <Table
        label="Clients"
        columns={COLUMNS}
        rows={clients.items}
        rowKey={(it) => `${it.instance_id} ${it.principal}`}
        defaultSort="client_id"
      />
      <Pager total={clients.total} />
    </>
  );
}

export function ClientsPage() {
  const list = useListParams();
  const resource = usePoll<Clients>(url("/v1/clients", list), 3000);
  const note = "Latency as each client measures it. A consumer's includes the time that its fetches wait for records.";
  return (
    <>
      <PageHeader title="Clients" note={note} />
      {resource.data?.has_subscription !== false && (
        <div class="toolbar">
          <SearchBox label="Search clients" />
          <span class="total">{resource.data && plural(resource.data.total, "client")}</span>
        </div>
      )}
      <Loaded resource={resource}>
        {(clients) => (
          <>
            <Missing errors={clients.errors} />
            <Card>
              <Content clients={clients} search={list.search} />
            </Card>
          </>
        )}
      </Loaded>
    </>
  );
}
