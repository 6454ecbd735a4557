export const fromBase64 = (base64: string) => Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** Invalid sequences become U+FFFD. */
export const toText = (bytes: Uint8Array) => decoder.decode(bytes);

export const toHex = (bytes: Uint8Array) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

/** Lines of position, sixteen bytes and their printable ASCII. */
export function hexDump(bytes: Uint8Array): string {
  const lines = [];
  for (let start = 0; start < bytes.length; start += 16) {
    const line = bytes.subarray(start, start + 16);
    const ascii = Array.from(line, (byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${start.toString(16).padStart(8, "0")}  ${toHex(line).padEnd(47)}  ${ascii}`);
  }
  return lines.join("\n");
}
