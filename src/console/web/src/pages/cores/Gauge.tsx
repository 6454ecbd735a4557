import { ago, percent, rate } from "../../lib/format";
import type { Limit } from "../../types";
import { CopyButton } from "../../ui/Button";
import { Meter } from "../../ui/Meter";

/** How much of a measured limit is in use, or the command that measures it. */
export function Gauge({ title, limit }: { title: string; limit: Limit }) {
  const { used_bytes_per_second: used, limit_bytes_per_second: most, measured_at_ms: measuredAt, command } = limit;
  return (
    <div class="gauge">
      <p>
        <span>
          {title} <b>{rate(used)}</b>
        </span>
        {most ? (
          <span title={`Measured ${measuredAt === null ? "" : ago(measuredAt)} by ${command}`}>
            <b>{percent(used / most)}</b> of {rate(most)}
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
