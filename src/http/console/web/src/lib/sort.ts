/** What a row is sorted by. Null and undefined are unknown. */
export type SortKey = string | number | null | undefined;

/** A `sort` parameter, of the address or the API, is a column's id, after `-` for descending order. */
export const parseSort = (sort: string) => ({ id: sort.replace(/^-/, ""), descending: sort.startsWith("-") });

/** Orders as the API does: unknown values last in both directions, and equal rows as they were. */
export function sorted<T>(rows: T[], keyOf: (row: T) => SortKey, descending: boolean): T[] {
  return rows.toSorted((first, second) => {
    const [a, b] = [keyOf(first) ?? null, keyOf(second) ?? null];
    if (a === null || b === null) return Number(a === null) - Number(b === null);
    return (a < b ? -1 : Number(a > b)) * (descending ? -1 : 1);
  });
}
