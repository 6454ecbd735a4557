import { duration, size } from "../../lib/format";
import type { Topic } from "../../types";

export type Config = NonNullable<Topic["configs"]>[number];

const LONG_MAX = "9223372036854775807";

/** A time or size in a larger unit, such as `7 d` for 604800000 ms. */
export function readable(name: string, value: string | null): string | undefined {
  if (value === LONG_MAX || (value === "-1" && name.startsWith("retention."))) return "unlimited";
  if (value === null || !/^\d{4,}$/.test(value)) return undefined;
  if (name.endsWith(".ms")) return duration(Number(value) / 1000);
  return name.endsWith(".bytes") ? size(Number(value)) : undefined;
}
