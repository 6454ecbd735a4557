const PATHS = {
  overview: "M1.5 8.5h3l2-5.5 3 10 2-4.5h3",
  nodes: "M2 2.5h12V7H2zM2 9h12v4.5H2zM4.5 4.8h.1m-.1 6.5h.1",
  cores: "M4 4h8v8H4zM6.5 1.5V4m3-2.5V4m-3 8v2.5m3-2.5v2.5M1.5 6.5H4m-2.5 3H4m8-3h2.5m-2.5 3h2.5",
  topics: "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3",
  schemas: "M6 2.5H5.5c-2.5 0-.5 5.5-3.5 5.5 3 0 1 5.5 3.5 5.5H6m4-11h.5c2.5 0 .5 5.5 3.5 5.5-3 0-1 5.5-3.5 5.5H10",
  groups:
    "M6 7.5a2.5 2.5 0 1 0 0-5 2.5 2.5 0 0 0 0 5zM1.5 13.5c0-5 9-5 9 0M11 3c2 .8 2 3.2 0 4m1.5 3.2c1.2.6 2 1.7 2 3.3",
  clients: "M3 3h10v7.5H3zM1.5 13h13",
  transactions: "M3.5 2h9m-9 12h9M5 2v2.5L8 8l3-3.5V2M5 14v-2.5L8 8l3 3.5V14",
  reassignments: "M2 5h11.5L11 2.5M14 11H2.5L5 13.5",
  links: "M6 3.5H2v9h4M10 3.5h4v9h-4M5 8h6L9 6m2 2l-2 2",
  theme: "M8 14A6 6 0 1 0 8 2a6 6 0 0 0 0 12zM8 2v12M8 5h5M8 8h6m-6 3h5",
  keyboard: "M1.5 4h13v8.5h-13zM4.5 7h.1M8 7h.1m3.4 0h.1M5.5 10h5",
  logout: "M6.5 2.5h-4v11h4M6.5 8H14l-3-3m3 3l-3 3",
  search: "M7 11.5a4.5 4.5 0 1 0 0-9 4.5 4.5 0 0 0 0 9zM10.5 10.5L14 14",
  plus: "M8 3v10M3 8h10",
  close: "M4 4l8 8m0-8l-8 8",
  chevron: "M6 3.5L10.5 8 6 12.5",
  arrow: "M8 13V3M4 7l4-4 4 4",
  check: "M8 14.5a6.5 6.5 0 1 0 0-13 6.5 6.5 0 0 0 0 13zM5.2 8.2l2 2 3.6-4.2",
  alert: "M8 2l6.5 11.5h-13zM8 6.5v3m0 2v.1",
  lock: "M3.5 7h9v7h-9zM5.5 7V4.5a2.5 2.5 0 0 1 5 0V7",
  empty: "M2 9l2-6h8l2 6v4H2zM2 9h3.5l1 1.5h3l1-1.5H14",
  copy: "M5.5 5.5h8v8h-8zM10.5 3V2.5h-8v8H3",
  download: "M8 2v8.5L4.5 7M8 10.5L11.5 7M2.5 13.5h11",
  play: "M4.5 3l8 5-8 5z",
  pause: "M5.5 3v10m5-10v10",
  refresh: "M13.5 8a5.5 5.5 0 1 1-1.8-4L13.5 6m0-3.5V6H10",
};

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }) {
  return (
    <svg class="icon" viewBox="0 0 16 16" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}
