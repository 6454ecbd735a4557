import { fromBase64, toHex, toText } from "../../lib/bytes";
import { count, size } from "../../lib/format";
import { topicLink, url } from "../../lib/url";
import type { Data, KafkaRecord } from "../../types";
import { CopyButton } from "../../ui/Button";
import { Prose } from "../../ui/Prose";
import { Text } from "../../ui/Text";
import { SCHEMA_TYPES } from "../schemas/schema";
import { decodedOf, Payload, type PayloadFormat } from "./Payload";
import { recordKey } from "./query";

function Decoding({ data, subject, format }: { data: Data; subject: string; format: PayloadFormat }) {
  if (data?.decode_error) {
    return (
      <p class="decoding">
        Not decoded. <Prose value={data.decode_error} />
      </p>
    );
  }
  if (!data?.decoded) return null;
  const { schema_type, schema_id, schema_guid, json, size: fullSize } = data.decoded;
  const id = schema_id ?? schema_guid;
  const shownSize = new TextEncoder().encode(json).length;
  return (
    <p class="decoding">
      {SCHEMA_TYPES[schema_type]} · <a href={url("#/schemas/id", { id, subject })}>Schema {id}</a> ·{" "}
      {format === "json" ? "decoded; Text and Hex show the stored bytes" : "JSON shows it decoded"}
      {format === "json" && shownSize < fullSize && ` · first ${size(shownSize)} of ${size(fullSize)}`}
    </p>
  );
}

function Part({ title, topic, data, format }: { title: string; topic: string; data: Data; format: PayloadFormat }) {
  const bytes = fromBase64(data?.base64 ?? "");
  const decoded = decodedOf(data, format);
  return (
    <section aria-label={title}>
      <h3>
        {title}
        {data && (
          <small>
            {bytes.length < data.size ? `first ${size(bytes.length)} of ${size(data.size)}` : size(data.size)}
          </small>
        )}
        {(decoded || bytes.length > 0) && (
          <CopyButton
            label={`Copy the ${title.toLowerCase()}`}
            text={() => decoded?.json ?? (format === "hex" ? toHex : toText)(bytes)}
          />
        )}
      </h3>
      <Decoding data={data} subject={`${topic}-${title.toLowerCase()}`} format={format} />
      <Payload data={data} format={format} full />
    </section>
  );
}

export function RecordDetail({ topic, record, format }: { topic: string; record: KafkaRecord; format: PayloadFormat }) {
  const { partition, offset, headers, header_count: headerCount } = record;
  const link = topicLink(topic, { tab: "records", partition, from: "offset", offset, format, open: recordKey(record) });
  return (
    <div class="record-detail">
      <Part title="Key" topic={topic} data={record.key} format={format} />
      <Part title="Value" topic={topic} data={record.value} format={format} />
      {headers.length > 0 && (
        <section aria-label="Headers">
          <h3>
            Headers
            {headers.length < headerCount && (
              <small>
                first {headers.length} of {count(headerCount)}
              </small>
            )}
          </h3>
          <dl>
            {headers.map(({ key, value }, index) => (
              <div key={index}>
                <dt>
                  <Text value={key} />
                </dt>
                <dd>
                  <Payload data={value} format={format} full />
                </dd>
              </div>
            ))}
          </dl>
        </section>
      )}
      <a href={link}>Link to this record</a>
    </div>
  );
}
