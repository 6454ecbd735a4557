import type uPlot from "uplot";
import { clock, ranges } from "../lib/format";
import type { MissingRange } from "../types";

const HATCH_PX = 8;
const SPANS_NAMED = 3;

/** A time in which the same nodes are missing. */
export interface Band {
  from: number;
  to: number;
  nodes: number[];
}

const nodeNames = (nodes: number[]) => `${nodes.length === 1 ? "node" : "nodes"} ${ranges(nodes)}`;

/** In order, and without overlaps. */
export function toBands(missing: MissingRange[]): Band[] {
  const edges = [...new Set(missing.flatMap((it) => [it.from_ms, it.to_ms]))].sort((a, b) => a - b);
  return edges.flatMap((from, index) => {
    const nodes = missing.filter((it) => it.from_ms <= from && from < it.to_ms).map((it) => it.node_id);
    return nodes.length > 0 ? [{ from, to: edges[index + 1] ?? from, nodes }] : [];
  });
}

/** Names every node, and the newest times. */
export function describeBands(bands: Band[]): string {
  const spans = bands
    .slice(-SPANS_NAMED)
    .map((it) => `${nodeNames(it.nodes)} from ${clock(it.from)} to ${clock(it.to)}`);
  const earlier = [...new Set(bands.slice(0, -SPANS_NAMED).flatMap((it) => it.nodes))];
  if (earlier.length > 0) spans.unshift(`${nodeNames(earlier)} at earlier times`);
  return `No data from ${spans.join("; ")}`;
}

/** Hatches each band, and names its nodes above it where they fit. */
export function drawBands({ ctx, bbox, valToPos }: uPlot, bands: Band[], colour: string): void {
  const [ratio, bottom] = [devicePixelRatio, bbox.top + bbox.height];
  const position = (ms: number) => Math.min(Math.max(valToPos(ms, "x", true), bbox.left), bbox.left + bbox.width);
  for (const { from, to, nodes } of bands) {
    const width = Math.max(position(to) - position(from), 3 * ratio);
    const left = Math.min(position(from), bbox.left + bbox.width - width);
    ctx.save();
    ctx.fillStyle = ctx.strokeStyle = colour;
    ctx.font = `${11 * ratio}px ${getComputedStyle(document.body).fontFamily}`;
    ctx.textAlign = "center";
    ctx.textBaseline = "bottom";
    const label = [`No data from ${nodeNames(nodes)}`, nodeNames(nodes)].find(
      (it) => ctx.measureText(it).width < width,
    );
    if (label) ctx.fillText(label, left + width / 2, bbox.top - 2 * ratio);
    ctx.beginPath();
    ctx.rect(left, bbox.top, width, bbox.height);
    ctx.clip();
    for (let x = left - bbox.height; x < left + width; x += HATCH_PX * ratio) {
      ctx.moveTo(x, bottom);
      ctx.lineTo(x + bbox.height, bbox.top);
    }
    ctx.globalAlpha = 0.4;
    ctx.lineWidth = ratio;
    ctx.setLineDash([]);
    ctx.stroke();
    ctx.restore();
  }
}
