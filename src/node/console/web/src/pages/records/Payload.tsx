import { useMemo } from "preact/hooks";
import { fromBase64, hexDump, toHex, toText } from "../../lib/bytes";
import { isJson, layOut, type Token } from "../../lib/json";
import type { Data } from "../../types";
import { Text } from "../../ui/Text";

export type PayloadFormat = "json" | "text" | "hex";

/** More than fits a line on a wide screen. */
const PREVIEW_CHARS = 240;

function preview(tokens: Token[]): Token[] {
  let room = PREVIEW_CHARS;
  return tokens.slice(0, PREVIEW_CHARS).flatMap(({ kind, text }) => {
    const start = text.slice(0, room);
    room -= start.length;
    return start ? [{ kind, text: start }] : [];
  });
}

function Json({ text, multiline }: { text: string; multiline: boolean }) {
  const tokens = layOut(text, multiline);
  return (
    <>
      {(multiline ? tokens : preview(tokens)).map(({ kind, text }) =>
        kind === "punctuation" ? (
          text
        ) : (
          <span class={`json-${kind}`}>
            <Text value={text} />
          </span>
        ),
      )}
    </>
  );
}

function render(data: Data, format: PayloadFormat, full: boolean) {
  if (data === null || data.size === 0) return <i class="muted">{data ? "empty" : "null"}</i>;
  const bytes = fromBase64(data.base64);
  if (format === "hex") return full ? hexDump(bytes) : toHex(bytes.subarray(0, PREVIEW_CHARS / 3));
  const text = toText(bytes);
  if (format === "json" && isJson(text)) return <Json text={text} multiline={full} />;
  return <Text value={full ? text : text.slice(0, PREVIEW_CHARS)} multiline={full} />;
}

/** A key or value: its start on one line, or `full`. What is not JSON is shown as text in the JSON format. */
export function Payload({ data, format, full = false }: { data: Data; format: PayloadFormat; full?: boolean }) {
  const content = useMemo(() => render(data, format, full), [data, format, full]);
  return full ? <pre class={format}>{content}</pre> : <span class="name mono">{content}</span>;
}
