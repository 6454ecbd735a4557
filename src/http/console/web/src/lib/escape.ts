/** Control and format characters, which include the bidirectional controls, and the line separators. */
export const INVISIBLE = /([\p{Cc}\p{Cf}\p{Zl}\p{Zp}]+)/gu;
export const INVISIBLE_BUT_LAYOUT = /((?:(?![\n\t])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}])+)/gu;

const SHORT: Record<string, string> = { "\n": "\\n", "\r": "\\r", "\t": "\\t", "\0": "\\0" };

/** Writes the escapes that the command line and the log use. */
export function escapeInvisible(text: string): string {
  const escapeOne = (char: string) => SHORT[char] ?? `\\u{${char.codePointAt(0)?.toString(16)}}`;
  return text.replace(INVISIBLE, (run) => Array.from(run, escapeOne).join(""));
}
