export interface Token {
  kind: "name" | "string" | "literal" | "punctuation";
  text: string;
}

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+/gs;
/** Without a limit, the indentation of nested brackets would grow with the square of the input. */
const MAX_INDENT = 24;

const opens = (text?: string) => text === "{" || text === "[";
const closes = (text?: string) => text === "}" || text === "]";

export function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/**
 * Lays out JSON by changing only its white space. Parsing and printing it would round large numbers, drop duplicate
 * names and reorder numeric ones.
 */
export function layOut(json: string, multiline: boolean): Token[] {
  const texts = json.match(TOKEN) ?? [];
  let depth = 0;
  const newline = () => (multiline ? `\n${"  ".repeat(Math.min(Math.max(depth, 0), MAX_INDENT))}` : " ");

  function punctuation(text: string, index: number): string {
    if (opens(text)) {
      depth++;
      return closes(texts[index + 1]) ? text : text + newline();
    }
    if (closes(text)) {
      depth--;
      return opens(texts[index - 1]) ? text : newline() + text;
    }
    return text === "," ? text + newline() : `${text} `;
  }

  return texts.map((text, index): Token => {
    if (text.startsWith('"')) return { kind: texts[index + 1] === ":" ? "name" : "string", text };
    return "{}[],:".includes(text)
      ? { kind: "punctuation", text: punctuation(text, index) }
      : { kind: "literal", text };
  });
}
