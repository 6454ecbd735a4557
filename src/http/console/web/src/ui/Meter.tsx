import type { ComponentChildren } from "preact";

interface Props {
  /** 0 to 1. */
  share: number;
  /** Whether a full bar is bad news. */
  warns?: boolean;
  /** The figure that the bar illustrates. */
  children?: ComponentChildren;
}

export function Meter({ share, warns, children }: Props) {
  const filled = Math.min(Math.max(share || 0, 0), 1);
  const tone = !warns || filled < 0.75 ? "accent" : filled < 0.9 ? "warning" : "critical";
  return (
    <span class="meter">
      <span class={`track ${tone}`} aria-hidden="true">
        <span style={{ width: `${filled * 100}%` }} />
      </span>
      {children !== undefined && <span class="figure">{children}</span>}
    </span>
  );
}
