import { useLayoutEffect, useRef } from "preact/hooks";
import { timeInput } from "../../lib/format";
import { setParams } from "../../lib/router";
import { Select } from "../../ui/Field";
import { partitionOptions } from "./partitionOptions";
import type { RecordQuery } from "./query";

const DEFAULT_AGE_MS = 15 * 60_000;

interface CommittedProps {
  type: "number" | "datetime-local";
  label: string;
  value: string;
  onCommit(value: string): void;
}

/** Reports only finished, valid edits, and is not overwritten while it is being edited. */
function CommittedInput({ type, label, value, onCommit }: CommittedProps) {
  const ref = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => {
    if (ref.current && ref.current !== document.activeElement) ref.current.value = value;
  }, [value]);
  return (
    <input
      ref={ref}
      type={type}
      aria-label={label}
      required
      min={type === "number" ? 0 : "1970-01-02T00:00"}
      step={1}
      onChange={({ currentTarget: input }) => input.validity.valid && onCommit(input.value)}
    />
  );
}

/** Chooses the partition, and where to start reading. */
export function Position({ query, partitions }: { query: RecordQuery; partitions: number }) {
  function choose(from: RecordQuery["from"]) {
    const time = from === "time" ? Math.floor((Date.now() - DEFAULT_AGE_MS) / 1000) * 1000 : null;
    setParams({ from, time, offset: null, follow: null });
  }

  return (
    <>
      <Select
        label="Partition"
        value={String(query.partition ?? "")}
        onValue={(partition) => setParams({ partition })}
        options={partitionOptions(partitions, "All")}
      />
      <Select
        label="From"
        value={query.from}
        onValue={choose}
        options={[
          ["latest", "Newest"],
          ["start", "Start"],
          ["offset", "Offset"],
          ["time", "Time"],
        ]}
      />
      {query.from === "offset" && (
        <CommittedInput
          type="number"
          label="Offset"
          value={String(query.offset)}
          onCommit={(offset) => setParams({ offset })}
        />
      )}
      {query.from === "time" && (
        <CommittedInput
          type="datetime-local"
          label="Time"
          value={timeInput(query.time)}
          onCommit={(time) => setParams({ time: new Date(time).getTime() })}
        />
      )}
    </>
  );
}
