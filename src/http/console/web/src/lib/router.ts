import { createStore, useStore } from "./store";
import type { Params } from "./url";

export interface Route {
  segments: string[];
  params: URLSearchParams;
}

function decode(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

function parse(): Route {
  const [path = "", ...query] = location.hash.slice(1).split("?");
  return { segments: path.split("/").filter(Boolean).map(decode), params: new URLSearchParams(query.join("?")) };
}

const route = createStore(parse());
addEventListener("hashchange", () => route.set(parse()));

export const useRoute = () => useStore(route);

export function navigate(link: string): void {
  location.hash = link;
}

/** The current address with some parameters changed. Null and the empty string remove one. */
export function withParams(changes: Params): string {
  const { segments, params } = parse();
  for (const [name, value] of Object.entries(changes)) {
    if (value === null || value === undefined || value === "") params.delete(name);
    else params.set(name, String(value));
  }
  return `#/${segments.map(encodeURIComponent).join("/")}${params.size > 0 ? `?${params}` : ""}`;
}

/** Changes the view without adding to the browser's history. */
export function setParams(changes: Params): void {
  history.replaceState(null, "", withParams(changes));
  route.set(parse());
}

/** The parameter if it is one of the choices, otherwise the first choice. */
export function choiceParam<const T extends string>(params: URLSearchParams, name: string, choices: [T, ...T[]]): T {
  return choices.find((choice) => choice === params.get(name)) ?? choices[0];
}

export function countParam(params: URLSearchParams, name: string): number | null {
  const text = params.get(name) ?? "";
  return /^\d{1,15}$/.test(text) ? Number(text) : null;
}
