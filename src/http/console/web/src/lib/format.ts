type Maybe = number | null | undefined;
export type Format = (value: Maybe) => string;

export const UNKNOWN = "–";

function orUnknown(format: (value: number) => string): Format {
  return (value) => (value === null || value === undefined ? UNKNOWN : format(value));
}

const threeDigits = (value: number) => String(Math.abs(value) >= 100 ? Math.round(value) : +value.toPrecision(3));

function scaled(base: number, units: string[]): Format {
  return orUnknown((value) => {
    let unit = 0;
    while (Math.abs(value) / base ** unit >= 999.5 && unit < units.length - 1) unit++;
    return `${threeDigits(unit === 0 ? +value.toFixed(1) : value / base ** unit)}${units[unit]}`;
  });
}

export const count = orUnknown((value) => value.toLocaleString("en-US"));
export const compact = scaled(1000, ["", "k", "M", "G", "T"]);
export const size = scaled(1024, [" B", " KiB", " MiB", " GiB", " TiB", " PiB"]);
/** Decimal, as `ringmain bench` reports rates. */
export const rate = scaled(1000, [" B/s", " kB/s", " MB/s", " GB/s", " TB/s"]);
export const percent = orUnknown((share) => `${Math.round(share * 100)}%`);

export const latency = orUnknown((seconds) => {
  if (seconds === 0) return "0";
  if (seconds < 0.0009995) return `${threeDigits(seconds * 1e6)} µs`;
  return seconds < 0.9995 ? `${threeDigits(seconds * 1e3)} ms` : `${threeDigits(seconds)} s`;
});

export const duration = orUnknown((value) => {
  const seconds = Math.max(0, Math.floor(value));
  const [days, hours, minutes] = [seconds / 86400, (seconds / 3600) % 24, (seconds / 60) % 60].map(Math.floor);
  if (days) return hours ? `${days} d ${hours} h` : `${days} d`;
  if (hours) return minutes ? `${hours} h ${minutes} min` : `${hours} h`;
  return minutes ? `${minutes} min` : `${seconds} s`;
});

export const ago = (ms: number) => `${duration((Date.now() - ms) / 1000)} ago`;

export const plural = (amount: number, noun: string) => `${count(amount)} ${noun}${amount === 1 ? "" : "s"}`;

const pad = (value: number, digits = 2) => String(value).padStart(digits, "0");

/** Local time, as are all times on the page. */
export function clock(ms: number): string {
  const date = new Date(ms);
  return `${pad(date.getHours())}:${pad(date.getMinutes())}:${pad(date.getSeconds())}`;
}

export function timestamp(ms: number): string {
  const date = new Date(ms);
  if (ms < 0) return UNKNOWN;
  if (Number.isNaN(date.getTime())) return String(ms);
  const day = `${date.getFullYear()}-${pad(date.getMonth() + 1)}-${pad(date.getDate())}`;
  return `${day} ${clock(ms)}.${pad(date.getMilliseconds(), 3)}`;
}

/** The value of a `datetime-local` input. */
export const timeInput = (ms: number) => timestamp(ms).slice(0, 19).replace(" ", "T");

/** `0, 1, 2, 5` becomes `0–2, 5`. */
export function ranges(numbers: number[]): string {
  const runs: [number, number][] = [];
  for (const number of numbers.toSorted((a, b) => a - b)) {
    const run = runs.at(-1);
    if (run && run[1] === number - 1) run[1] = number;
    else runs.push([number, number]);
  }
  return runs.map(([first, last]) => (first === last ? first : `${first}–${last}`)).join(", ");
}
