import { postForBlob } from "../../lib/api";
import { plural } from "../../lib/format";
import { sum } from "../../lib/series";
import { topicApi } from "../../lib/url";
import type { KafkaRecord, Topic } from "../../types";
import { toast } from "../../ui/Toasts";

/** Of one request. Escapes can make the JSON six times as large, which is still below the node's limit. */
const PART_BYTES = 8 << 20;
const PART_RECORDS = 100;
/** Time for the browser to begin the download. */
const KEPT_MS = 60_000;

const sizeOf = ({ key, value, headers }: KafkaRecord) =>
  sum([key, value, ...headers.map((header) => header.value)].map((data) => data?.size ?? 0));

function split(records: KafkaRecord[]): KafkaRecord[][] {
  const parts: KafkaRecord[][] = [];
  for (const record of records) {
    const last = parts.at(-1);
    if (last && last.length < PART_RECORDS && sum([...last, record].map(sizeOf)) <= PART_BYTES) last.push(record);
    else parts.push([record]);
  }
  return parts;
}

/** Saves all of the records or none. The page has only their first bytes, so the node reads them again. */
export async function exportRecords(topic: Topic, records: KafkaRecord[]): Promise<void> {
  const blobs = [];
  for (const part of split(records)) {
    const body = { topic_id: topic.id, records: part.map(({ partition, offset }) => ({ partition, offset })) };
    blobs.push(await postForBlob(`${topicApi(topic.name)}/records/export`, body));
  }
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob(blobs, { type: "application/x-ndjson" }));
  link.download = `${topic.name}.jsonl`;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), KEPT_MS);
  toast(`Exported ${plural(records.length, "record")}`);
}
