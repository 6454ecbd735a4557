import { type Format, latency, percent } from "../../lib/format";
import type { Theme } from "../../lib/theme";
import type { Core } from "../../types";

export interface Metric {
  title: string;
  values(core: Core): (number | null)[];
  /** A value's place on the colour scale, 0 to 1. */
  heat(value: number): number;
  format: Format;
  ticks: string[];
}

export const METRICS: Record<"load" | "flush", Metric> = {
  load: {
    title: "Load",
    values: (core) => core.load,
    // Most cores are lightly loaded most of the time, so that end gets more of the colours.
    heat: (load) => load ** 0.75,
    format: percent,
    ticks: ["0%", "40%", "100%"],
  },
  flush: {
    title: "Flush time",
    values: (core) => core.flush_seconds,
    // Logarithmic: disks differ by orders of magnitude.
    heat: (seconds) => Math.log10(seconds / 0.0001) / 4,
    format: latency,
    ticks: ["0.1 ms", "10 ms", "1 s"],
  },
};

/** Lightness changes steadily along each ramp, so it can be read without telling hues apart. */
export const RAMPS: Record<Theme, string[]> = {
  light: ["#fbf1d3", "#fbcd7b", "#f5934c", "#dd4f45", "#a02263", "#4c1268"],
  dark: ["#252447", "#59297e", "#a3337a", "#e25558", "#fb9a4b", "#fde9a0"],
};

export const GAP_COLOURS: Record<Theme, string> = { light: "#f3f4f6", dark: "#191e25" };

export function colour(theme: Theme, heat: number): string {
  const ramp = RAMPS[theme];
  const place = Math.min(Math.max(heat, 0), 1) * (ramp.length - 1);
  const index = Math.min(Math.floor(place), ramp.length - 2);
  const channel = (stop: number, at: number) => Number.parseInt(ramp[stop]?.slice(at, at + 2) ?? "", 16);
  const mix = (at: number) => channel(index, at) + (channel(index + 1, at) - channel(index, at)) * (place - index);
  return `rgb(${[1, 3, 5].map((at) => Math.round(mix(at))).join(" ")})`;
}
