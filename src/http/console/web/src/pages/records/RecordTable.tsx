import { Fragment } from "preact";
import { count, size, timestamp } from "../../lib/format";
import { setParams, useRoute } from "../../lib/router";
import type { KafkaRecord } from "../../types";
import { Icon } from "../../ui/Icon";
import { Payload, type PayloadFormat } from "./Payload";
import { recordKey } from "./query";
import { RecordDetail } from "./RecordDetail";

export function RecordTable({
  topic,
  records,
  format,
}: {
  topic: string;
  records: KafkaRecord[];
  format: PayloadFormat;
}) {
  const openKey = useRoute().params.get("open");
  return (
    <div class="scroll">
      <table class="records" aria-label="Records">
        <thead>
          <tr>
            <th scope="col" class="time">
              Time
            </th>
            <th scope="col" class="number partition">
              Partition
            </th>
            <th scope="col" class="number offset">
              Offset
            </th>
            <th scope="col" class="key">
              Key
            </th>
            <th scope="col">Value</th>
            <th scope="col" class="number size">
              Size
            </th>
          </tr>
        </thead>
        <tbody>
          {records.map((record) => {
            const key = recordKey(record);
            const open = key === openKey;
            // Opening a record stops following, which would push it off the page.
            const toggle = () => setParams(open ? { open: null } : { open: key, follow: null });
            return (
              <Fragment key={key}>
                <tr class="record" onClick={toggle}>
                  <td>
                    <button type="button" class="disclosure" aria-expanded={open}>
                      <Icon name="chevron" />
                      {timestamp(record.timestamp_ms)}
                    </button>
                  </td>
                  <td class="number" data-title="Partition">
                    {record.partition}
                  </td>
                  <td class="number" data-title="Offset">
                    {count(record.offset)}
                  </td>
                  <td data-title="Key">
                    <Payload data={record.key} format={format} />
                  </td>
                  <td class="full" data-title="Value">
                    <Payload data={record.value} format={format} />
                  </td>
                  <td class="number" data-title="Size">
                    {size(record.value?.size)}
                  </td>
                </tr>
                {open && (
                  <tr>
                    <td colSpan={6} class="expanded">
                      <RecordDetail topic={topic} record={record} format={format} />
                    </td>
                  </tr>
                )}
              </Fragment>
            );
          })}
        </tbody>
      </table>
    </div>
  );
}
