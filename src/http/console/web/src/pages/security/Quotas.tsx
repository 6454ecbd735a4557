import { useState } from "preact/hooks";
import { send } from "../../lib/api";
import type { Quota } from "../../types";
import { ChangeButton } from "../../ui/Button";
import { FormDialog } from "../../ui/Dialog";
import { Input } from "../../ui/Field";
import { type Column, Table } from "../../ui/Table";
import { Code, Name } from "../../ui/Text";
import { toast } from "../../ui/Toasts";
import { AddQuota } from "./AddQuota";
import { type Change, List, useList } from "./List";
import { PARTS, type Part, QUOTAS } from "./quota";

function Subject({ quota: { entity, key } }: { quota: Quota }) {
  return (
    <>
      <Code value={key} /> of{" "}
      {Object.entries(entity).map(([part, name], index) => (
        <span key={part}>
          {index > 0 && " and "}
          {name === null ? `the default ${part}` : `${part} `}
          {name !== null && <Code value={name} />}
        </span>
      ))}
    </>
  );
}

function EditQuota({ quota, onChange, onClose }: Change & { quota: Quota }) {
  const [limit, setLimit] = useState(String(quota.limit));

  async function save() {
    await send("PATCH", "/v1/quotas", { entity: quota.entity, quotas: { [quota.key]: limit } });
    toast(`Changed ${quota.key}`);
    onChange();
    onClose();
  }

  return (
    <FormDialog title="Edit quota" action="Save" onSubmit={save} onClose={onClose}>
      <p>
        <Subject quota={quota} />
      </p>
      <Input label="Limit" hint={QUOTAS[quota.key]?.hint} required value={limit} onValue={setLimit} />
    </FormDialog>
  );
}

function RemoveQuota({ quota, onChange, onClose }: Change & { quota: Quota }) {
  async function remove() {
    await send("PATCH", "/v1/quotas", { entity: quota.entity, quotas: { [quota.key]: null } });
    toast(`Removed ${quota.key}`);
    onChange();
    onClose();
  }

  return (
    <FormDialog title="Remove quota" action="Remove" destructive onSubmit={remove} onClose={onClose}>
      <p>
        This removes <Subject quota={quota} />. A less specific quota then applies, if there is one.
      </p>
    </FormDialog>
  );
}

const partColumn = (part: Part): Column<Quota> => ({
  title: PARTS[part],
  sort: part,
  cell: ({ entity: { [part]: name } }) => {
    if (name === undefined) return <span class="muted">Any</span>;
    return name === null ? <i>Default</i> : <Name value={name} />;
  },
});

export function Quotas() {
  const resource = useList<Quota>("/v1/quotas");
  const onChange = resource.reload;
  const columns: Column<Quota>[] = [
    ...(Object.keys(PARTS) as Part[]).map(partColumn),
    { title: "Quota", sort: "key", cell: ({ key }) => <span class="mono">{key}</span> },
    { title: "Limit", kind: "number", sort: "limit", cell: ({ key, limit }) => QUOTAS[key]?.format(limit) ?? limit },
    {
      title: "Actions",
      kind: "action",
      cell: (quota) => (
        <>
          <ChangeButton dialog={(close) => <EditQuota quota={quota} onChange={onChange} onClose={close} />}>
            Edit
          </ChangeButton>
          <ChangeButton
            kind="danger"
            dialog={(close) => <RemoveQuota quota={quota} onChange={onChange} onClose={close} />}
          >
            Remove
          </ChangeButton>
        </>
      ),
    },
  ];
  const add = (
    <ChangeButton kind="primary" icon="plus" dialog={(close) => <AddQuota onChange={onChange} onClose={close} />}>
      Set quota
    </ChangeButton>
  );
  return (
    <List noun="quota" resource={resource} add={add}>
      {(quotas) => (
        <Table
          label="Quotas"
          columns={columns}
          rows={quotas}
          rowKey={({ entity, key }) => JSON.stringify([entity, key])}
          defaultSort="user"
        />
      )}
    </List>
  );
}
