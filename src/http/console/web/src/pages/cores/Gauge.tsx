import { ago, percent, rate } from "../../lib/format";
import type { Limit } from "../../types";
import { CopyButton } from "../../ui/Button";
import { Meter } from "../../ui/Meter";

/** Beyond this share of a limit, the limit is too low. */
const SHARE_MAX = 1.05;

/** How much of a measured limit is in use, or the command that measures it. */
export function Gauge({ title, limit }: { title: string; limit: Limit }) {
  const { used_bytes_per_second: used, limit_bytes_per_second: most, measured_at_ms: measuredAt, command } = limit;
  const isLinkSpeed = limit.source === "link_speed";
  const origin = isLinkSpeed
    ? `The TCP payload that fits the link speed. To measure it, run ${command}`
    : `Measured ${measuredAt === null ? "" : ago(measuredAt)} by ${command}`;
  return (
    <div class="gauge">
      <p>
        <span>
          {title} <b>{rate(used)}</b>
        </span>
        {most ? (
          <span title={origin}>
            <b>{percent(used / most)}</b> of {rate(most)}
            {isLinkSpeed && " (link speed)"}
            {used > most * SHARE_MAX && "; the limit is unsure, measure it again"}
          </span>
        ) : (
          <span>To measure the limit, run:</span>
        )}
      </p>
      {most ? (
        <Meter share={used / most} warns />
      ) : (
        <div class="command">
          <code title={command}>{command}</code>
          <CopyButton label="Copy the command" text={() => command} />
        </div>
      )}
    </div>
  );
}
