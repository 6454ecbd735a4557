export const sum = (values: (number | null)[]) => values.reduce<number>((total, value) => total + (value ?? 0), 0);

/** The newest value, looking past a short gap, as when one node's sample is a moment behind the others'. */
export const latest = (values: (number | null)[]) => values.slice(-3).findLast((value) => value !== null) ?? null;
