import { count } from "../lib/format";
import { Notice } from "./Notice";
import { Prose } from "./Prose";

const SHOWN = 4;

/** Warns that a response is incomplete. */
export function Missing({ errors }: { errors: string[] }) {
  if (errors.length === 0) return null;
  return (
    <Notice tone="warning">
      <strong>Some data is missing.</strong>
      {errors.slice(0, SHOWN).map((error) => (
        <p key={error}>
          <Prose value={error} />
        </p>
      ))}
      {errors.length > SHOWN && <p>And {count(errors.length - SHOWN)} more.</p>}
    </Notice>
  );
}
