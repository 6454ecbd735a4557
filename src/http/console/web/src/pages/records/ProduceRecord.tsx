import { useState } from "preact/hooks";
import { send } from "../../lib/api";
import { navigate, useRoute } from "../../lib/router";
import { topicApi, topicLink } from "../../lib/url";
import type { Topic } from "../../types";
import { FormDialog } from "../../ui/Dialog";
import { Checkbox, Input, optionalNumber, Select, TextArea } from "../../ui/Field";
import { Notice } from "../../ui/Notice";
import { type Pair, Pairs } from "../../ui/Pairs";
import { toast } from "../../ui/Toasts";
import { partitionOptions } from "./partitionOptions";
import { recordKey } from "./query";

export function ProduceRecord({ topic, onClose }: { topic: Topic; onClose(): void }) {
  const following = useRoute().params.has("follow");
  const [key, setKey] = useState("");
  const [value, setValue] = useState("");
  const [tombstone, setTombstone] = useState(false);
  const [partition, setPartition] = useState("");
  const [encoding, setEncoding] = useState("text");
  const [headers, setHeaders] = useState<Pair[]>([]);

  async function produce() {
    const written = await send<{ partition: number; offset: number }>("POST", `${topicApi(topic.name)}/records`, {
      partition: optionalNumber(partition),
      key: key === "" ? null : key,
      value: tombstone ? null : value,
      headers,
      encoding,
    });
    toast(`Produced to partition ${written.partition} at offset ${written.offset}`);
    onClose();
    if (!following)
      navigate(topicLink(topic.name, { tab: "records", from: "offset", ...written, open: recordKey(written) }));
  }

  return (
    <FormDialog title="Produce record" action="Produce" destructive={tombstone} onSubmit={produce} onClose={onClose}>
      <Input label="Key" placeholder="null" value={key} onValue={setKey} />
      <TextArea label="Value" disabled={tombstone} value={value} onValue={setValue} />
      <Checkbox label="Send null (a tombstone)" value={tombstone} onValue={setTombstone} />
      {tombstone && <Notice tone="warning">In a compacted topic, this deletes the key's earlier records.</Notice>}
      <div class="field-row">
        <Select
          label="Partition"
          value={partition}
          onValue={setPartition}
          options={partitionOptions(topic.partitions.total, "Automatic")}
        />
        <Select
          label="Encoding"
          value={encoding}
          onValue={setEncoding}
          options={[
            ["text", "Text (UTF-8)"],
            ["base64", "Base64"],
            ["schema", "JSON, by the topic's schema"],
          ]}
        />
      </div>
      <Pairs noun="Header" pairs={headers} onPairs={setHeaders} />
    </FormDialog>
  );
}
