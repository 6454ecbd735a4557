/** Two minutes, or one while no node has run for longer. */
export function windowOf(nodes: { time_ms: number[] }[]): number {
  return nodes.some(({ time_ms: times }) => (times.at(-1) ?? 0) - (times[0] ?? 0) > 60_000) ? 120_000 : 60_000;
}

/**
 * Divides the window into one column for each sampling interval, and gives each column's sample index.
 * Columns before the node started, or while it stalled, have none.
 */
export function columnsOf(times: number[], windowMs: number): (number | undefined)[] {
  const gaps = times.slice(1).map((time, index) => time - (times[index] ?? time));
  const median = gaps.toSorted((a, b) => a - b)[gaps.length >> 1] ?? 0;
  const step = Math.max(Math.round(median / 1000), 1) * 1000;
  const columns = new Array<number | undefined>(Math.ceil(windowMs / step)).fill(undefined);
  const end = times.at(-1) ?? 0;
  times.forEach((time, index) => {
    const column = columns.length - 1 - Math.round((end - time) / step);
    if (column >= 0) columns[column] = index;
  });
  return columns;
}
