/** The options of a select: no particular partition, then each. */
export function partitionOptions(partitions: number, none: string): [string, string][] {
  return [["", none], ...Array.from({ length: partitions }, (_, index): [string, string] => [`${index}`, `${index}`])];
}
