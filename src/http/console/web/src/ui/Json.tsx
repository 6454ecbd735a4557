import { layOut, type Token } from "../lib/json";
import { Text } from "./Text";

/** More than fits a line on a wide screen. */
export const PREVIEW_CHARS = 240;

function preview(tokens: Token[]): Token[] {
  let room = PREVIEW_CHARS;
  return tokens.slice(0, PREVIEW_CHARS).flatMap(({ kind, text }) => {
    const start = text.slice(0, room);
    room -= start.length;
    return start ? [{ kind, text: start }] : [];
  });
}

/** Coloured JSON: laid out, or its start on one line. */
export function Json({ text, multiline }: { text: string; multiline: boolean }) {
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
