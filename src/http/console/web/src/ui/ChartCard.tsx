import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { clock, type Format } from "../lib/format";
import { latest } from "../lib/series";
import { useTheme } from "../lib/theme";
import { useWidth } from "../lib/useWidth";
import type { MissingRange } from "../types";
import { Card } from "./Card";
import { type Band, describeBands, drawBands, toBands } from "./chartBands";
import { CHART_HEIGHT, chartOptions, PALETTES } from "./chartOptions";

interface Props {
  title: string;
  times: number[];
  /** One or two. */
  series: { label: string; values: (number | null)[] }[];
  /** These times are hatched, and named below the chart. */
  missing: MissingRange[];
  format: Format;
  /** Shown while there is nothing to draw. */
  empty?: string;
}

/** Lines over time. The legend shows the values under the pointer, or the newest. */
export function ChartCard({ title, times, series, missing, format, empty = "Collecting samples…" }: Props) {
  const theme = useTheme();
  const [ref, width] = useWidth();
  const plot = useRef<uPlot>();
  const [pointed, setPointed] = useState<number | null>(null);
  const bands = useRef<Band[]>([]);
  bands.current = toBands(missing);
  const lines = series.length;
  const drawable = times.length > 1 && series.some(({ values }) => values.some((value) => value !== null));

  useEffect(() => {
    if (!ref.current || width === 0 || !drawable) return;
    const hooks = {
      setCursor: [(self: uPlot) => setPointed(self.cursor.idx ?? null)],
      drawAxes: [(self: uPlot) => drawBands(self, bands.current, PALETTES[theme].text)],
    };
    // A band can lie before the first value, as when the node that had those values is down.
    const range: uPlot.Range.Function = (_plot, min, max) => [Math.min(min, bands.current[0]?.from ?? min), max];
    const options = chartOptions(theme, lines, format);
    const scales = { ...options.scales, x: { range } };
    plot.current = new uPlot({ ...options, scales, width, hooks }, undefined, ref.current);
    return () => {
      plot.current?.destroy();
      plot.current = undefined;
    };
  }, [ref, width, theme, lines, format, drawable]);

  const data: uPlot.AlignedData = [times, ...series.map(({ values }) => values)];
  useEffect(() => plot.current?.setData(data));

  const time = times.at(pointed ?? -1);
  const legend = (
    <div class="legend">
      {time !== undefined && <span>{clock(time)}</span>}
      {series.map(({ label, values }, index) => (
        <span key={label}>
          <i style={{ background: PALETTES[theme].series[index] }} />
          {label} <b>{format(pointed === null ? latest(values) : values[pointed])}</b>
        </span>
      ))}
    </div>
  );
  return (
    <Card title={title} aside={legend}>
      <div class="chart" style={{ height: `${CHART_HEIGHT}px` }}>
        <div ref={ref} role="img" aria-label={`Chart: ${title}`} />
        {!drawable && <p>{empty}</p>}
      </div>
      {missing.length > 0 && (
        <p class="chart-missing">
          <i />
          {describeBands(bands.current)}
        </p>
      )}
    </Card>
  );
}
