import type { ComponentChildren } from "preact";

export const Stats = ({ children }: { children: ComponentChildren }) => <dl class="stats">{children}</dl>;

export function Stat(props: { label: string; note?: ComponentChildren; children: ComponentChildren }) {
  return (
    <div>
      <dt>{props.label}</dt>
      <dd class="value">{props.children}</dd>
      {props.note && <dd class="note">{props.note}</dd>}
    </div>
  );
}
