import type { Tone } from "./Badge";

/** Node ids in a row. `mark` highlights some and says why. */
export function NodeChips({ ids, mark }: { ids: number[]; mark?(id: number): [Tone, string] | undefined }) {
  return (
    <span class="chips">
      {ids.map((id) => {
        const [tone, reason] = mark?.(id) ?? ["neutral"];
        return (
          <span key={id} class={`chip ${tone}`} title={reason}>
            {id}
            {reason && <span class="visually-hidden"> ({reason})</span>}
          </span>
        );
      })}
    </span>
  );
}
