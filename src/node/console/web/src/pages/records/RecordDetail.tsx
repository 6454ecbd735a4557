import { fromBase64, toHex, toText } from "../../lib/bytes";
import { count, size } from "../../lib/format";
import { topicLink } from "../../lib/url";
import type { Data, KafkaRecord } from "../../types";
import { CopyButton } from "../../ui/Button";
import { Text } from "../../ui/Text";
import { Payload, type PayloadFormat } from "./Payload";
import { recordKey } from "./query";

function Part({ title, data, format }: { title: string; data: Data; format: PayloadFormat }) {
  const bytes = fromBase64(data?.base64 ?? "");
  return (
    <section aria-label={title}>
      <h3>
        {title}
        {data && (
          <small>
            {bytes.length < data.size ? `first ${size(bytes.length)} of ${size(data.size)}` : size(data.size)}
          </small>
        )}
        {bytes.length > 0 && (
          <CopyButton
            label={`Copy the ${title.toLowerCase()}`}
            text={() => (format === "hex" ? toHex : toText)(bytes)}
          />
        )}
      </h3>
      <Payload data={data} format={format} full />
    </section>
  );
}

export function RecordDetail({ topic, record, format }: { topic: string; record: KafkaRecord; format: PayloadFormat }) {
  const { partition, offset, headers, header_count: headerCount } = record;
  const link = topicLink(topic, { tab: "records", partition, from: "offset", offset, format, open: recordKey(record) });
  return (
    <div class="record-detail">
      <Part title="Key" data={record.key} format={format} />
      <Part title="Value" data={record.value} format={format} />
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
