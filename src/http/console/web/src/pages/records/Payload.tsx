import { useMemo } from "preact/hooks";
import { fromBase64, hexDump, toHex, toText } from "../../lib/bytes";
import { isJson } from "../../lib/json";
import type { Data } from "../../types";
import { Json, PREVIEW_CHARS } from "../../ui/Json";
import { Text } from "../../ui/Text";

export type PayloadFormat = "json" | "text" | "hex";

/** The other formats show the bytes as they are stored. */
export const decodedOf = (data: Data, format: PayloadFormat) => (format === "json" ? data?.decoded : undefined);

function render(data: Data, format: PayloadFormat, full: boolean) {
  const decoded = decodedOf(data, format);
  if (data === null || (data.size === 0 && !decoded)) return <i class="muted">{data ? "empty" : "null"}</i>;
  const bytes = fromBase64(data.base64);
  if (format === "hex") return full ? hexDump(bytes) : toHex(bytes.subarray(0, PREVIEW_CHARS / 3));
  const text = decoded?.json ?? toText(bytes);
  if (format === "json" && isJson(text)) return <Json text={text} multiline={full} />;
  return <Text value={full ? text : text.slice(0, PREVIEW_CHARS)} multiline={full} />;
}

/** A key or value: its start on one line, or `full`. What is not JSON is shown as text in the JSON format. */
export function Payload({ data, format, full = false }: { data: Data; format: PayloadFormat; full?: boolean }) {
  const content = useMemo(() => render(data, format, full), [data, format, full]);
  return full ? <pre class={format}>{content}</pre> : <span class="name mono">{content}</span>;
}
