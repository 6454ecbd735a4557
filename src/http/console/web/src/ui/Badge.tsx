import type { ComponentChildren } from "preact";

export type Tone = "good" | "warning" | "critical" | "accent" | "neutral";

export function Badge({ tone = "neutral", children }: { tone?: Tone; children: ComponentChildren }) {
  return <span class={`badge ${tone}`}>{children}</span>;
}
