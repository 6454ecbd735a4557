import type uPlot from "uplot";
import { clock, type Format } from "../lib/format";
import type { Theme } from "../lib/theme";

/** A canvas cannot use the style sheet's colours. */
export const PALETTES = {
  light: { text: "#5d6875", grid: "#e9ecef", series: ["#0b8578", "#6d55d9"] },
  dark: { text: "#939eab", grid: "#232a32", series: ["#35c9b5", "#a795ff"] },
};

export const CHART_HEIGHT = 170;

export function chartOptions(theme: Theme, series: number, format: Format): Omit<uPlot.Options, "width"> {
  const palette = PALETTES[theme];
  const axis = {
    stroke: palette.text,
    font: `11px ${getComputedStyle(document.body).fontFamily}`,
    ticks: { show: false },
  };
  return {
    height: CHART_HEIGHT,
    ms: 1,
    padding: [16, 28, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, points: { size: 6 } },
    scales: { y: { range: (_plot, _min, max) => [0, max > 0 ? max * 1.1 : 1] } },
    axes: [
      {
        ...axis,
        size: 30,
        gap: 9,
        space: 84,
        grid: { show: false },
        values: (_plot, ticks, _axis, _space, step) => ticks.map((ms) => clock(ms).slice(0, step < 60_000 ? 8 : 5)),
      },
      {
        ...axis,
        size: 70,
        space: 34,
        grid: { stroke: palette.grid, width: 1 },
        values: (_plot, ticks) => ticks.map(format),
      },
    ],
    series: [
      {},
      ...palette.series.slice(0, series).map((stroke, index) => ({
        stroke,
        fill: `${stroke}14`,
        width: 1.5,
        // Lines often coincide, as when all that is produced is consumed once.
        dash: index > 0 ? [5 * devicePixelRatio, 3 * devicePixelRatio] : undefined,
        points: { show: false },
      })),
    ],
  };
}
