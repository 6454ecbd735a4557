import { duration, size } from "../../lib/format";

/** A topic or a node: the source of the values that are its own, and the path that changes them. */
export interface Owner {
  source: "topic" | "broker";
  api: string;
}

const LONG_MAX = "9223372036854775807";

/** A time or size in a larger unit, such as `7 d` for 604800000 ms. */
export function readable(name: string, value: string | null): string | undefined {
  if (value === LONG_MAX || (value === "-1" && /^(log\.)?retention\./.test(name))) return "unlimited";
  if (value === null || !/^\d{4,}$/.test(value)) return undefined;
  if (name.endsWith(".ms")) return duration(Number(value) / 1000);
  return name.endsWith(".bytes") ? size(Number(value)) : undefined;
}
