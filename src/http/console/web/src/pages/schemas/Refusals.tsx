import type { Verdict } from "../../types";
import { Badge } from "../../ui/Badge";
import { Notice } from "../../ui/Notice";
import { Prose } from "../../ui/Prose";
import { Code, Text } from "../../ui/Text";

export function Refusals({ verdict: { is_compatible, version, refusals } }: { verdict: Verdict }) {
  if (is_compatible) {
    return (
      <Notice tone="neutral" icon="check">
        The schema is valid and compatible.
      </Notice>
    );
  }
  return (
    <Notice tone="critical">
      <strong>
        {version === null ? "The schema is refused." : `The schema is incompatible with version ${version}.`}
      </strong>
      <ul class="refusals" aria-label="Refusals">
        {refusals.map(({ field, rule, description }, index) => (
          <li key={index}>
            {field !== null && <Code value={field} />}{" "}
            {rule !== null && (
              <Badge tone="critical">
                <Text value={rule} />
              </Badge>
            )}
            <p>
              <Prose value={description} />
            </p>
          </li>
        ))}
      </ul>
    </Notice>
  );
}
