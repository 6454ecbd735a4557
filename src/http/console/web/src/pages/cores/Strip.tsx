import { useEffect, useRef } from "preact/hooks";
import { useTheme } from "../../lib/theme";
import { colour, GAP_COLOURS, type Metric } from "./scale";

interface Props {
  values: (number | null)[];
  columns: (number | undefined)[];
  metric: Metric;
  width: number;
}

/** One core's row of the heat map. The canvas is one pixel high, and the style sheet stretches it. */
export function Strip({ values, columns, metric, width }: Props) {
  const canvas = useRef<HTMLCanvasElement>(null);
  const theme = useTheme();
  useEffect(() => {
    const context = canvas.current?.getContext("2d");
    if (!context) return;
    context.canvas.width = Math.round(width * devicePixelRatio);
    const cell = context.canvas.width / columns.length;
    const gap = cell >= 4 ? 1 : 0;
    columns.forEach((sample, column) => {
      const value = sample === undefined ? null : (values[sample] ?? null);
      const left = Math.round(column * cell);
      context.fillStyle = value === null ? GAP_COLOURS[theme] : colour(theme, metric.heat(value));
      context.fillRect(left, 0, Math.round((column + 1) * cell) - left - gap, 1);
    });
  }, [values, columns, metric, width, theme]);
  return <canvas ref={canvas} height={1} />;
}
