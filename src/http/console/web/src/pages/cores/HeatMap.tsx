import { useMemo, useState } from "preact/hooks";
import { clock, duration } from "../../lib/format";
import { latest } from "../../lib/series";
import { useWidth } from "../../lib/useWidth";
import type { Core } from "../../types";
import { Strip } from "./Strip";
import type { Metric } from "./scale";
import { columnsOf } from "./timeline";

interface Props {
  cores: Core[];
  times: number[];
  windowMs: number;
  metric: Metric;
  selected: Core | undefined;
  onSelect(core: Core | undefined): void;
}

const PREFERRED_HEIGHT = 136;
/** Rows below this height have no room for text, so only some are labelled. */
const TEXT_HEIGHT = 15;

function rowHeight(cores: number): number {
  if (cores > 16) return cores > 32 ? 7 : 10;
  return Math.max(Math.floor(PREFERRED_HEIGHT / cores), TEXT_HEIGHT);
}

export function HeatMap({ cores, times, windowMs, metric, selected, onSelect }: Props) {
  const [axis, width] = useWidth();
  const columns = useMemo(() => columnsOf(times, windowMs), [times, windowMs]);
  const [pointer, setPointer] = useState<{ row: number; column: number } | null>(null);
  const height = rowHeight(cores.length);
  const dense = height < TEXT_HEIGHT;

  function point(event: PointerEvent, row: number) {
    const left = axis.current?.getBoundingClientRect().left ?? 0;
    setPointer({ row, column: Math.floor(((event.clientX - left) / width) * columns.length) });
  }

  function move(event: KeyboardEvent & { currentTarget: HTMLElement }, row: number) {
    const next = { ArrowUp: row - 1, ArrowDown: row + 1, Home: 0, End: cores.length - 1 }[event.key];
    if (next === undefined) return;
    event.preventDefault();
    if (!cores[next]) return;
    onSelect(cores[next]);
    event.currentTarget.parentElement?.querySelectorAll("button")[next]?.focus();
  }

  function tooltip(core: Core, column: number) {
    const sample = columns[column];
    if (sample === undefined) return null;
    return (
      <span class="tooltip" style={{ left: `${((column + 0.5) / columns.length) * 100}%` }}>
        Core {core.core} · {clock(times[sample] ?? 0)} · <b>{metric.format(metric.values(core)[sample])}</b>
      </span>
    );
  }

  return (
    <div class={`heat-map ${dense ? "dense" : ""}`} onPointerLeave={() => setPointer(null)}>
      {cores.map((core, row) => {
        const now = metric.format(latest(metric.values(core)));
        const labelled = !dense || (selected ? core === selected : row % 4 === 0);
        return (
          <button
            key={core.core}
            type="button"
            class="heat-row"
            style={{ height: `${height}px` }}
            aria-label={`Core ${core.core}, ${metric.title.toLowerCase()} ${now}`}
            aria-pressed={core === selected}
            tabIndex={core === (selected ?? cores[0]) ? 0 : -1}
            onClick={() => onSelect(core === selected ? undefined : core)}
            onKeyDown={(event) => move(event, row)}
            onPointerMove={(event) => point(event, row)}
          >
            <span>{labelled && `Core ${core.core}`}</span>
            <span class="strip">
              <Strip values={metric.values(core)} columns={columns} metric={metric} width={width} />
              {pointer?.row === row && tooltip(core, pointer.column)}
            </span>
            <b>{labelled && now}</b>
          </button>
        );
      })}
      <div class="heat-row" aria-hidden="true">
        <span />
        <div ref={axis} class="ticks">
          <span>{duration(windowMs / 1000)} ago</span>
          <span>{duration(windowMs / 2000)} ago</span>
          <span>now</span>
        </div>
      </div>
    </div>
  );
}
