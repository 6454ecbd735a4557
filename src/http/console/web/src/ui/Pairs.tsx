import { Button, IconButton } from "./Button";
import { Input } from "./Field";

export interface Pair {
  key: string;
  value: string;
}

/** Edits a list of names and values, such as headers. */
export function Pairs({ noun, pairs, onPairs }: { noun: string; pairs: Pair[]; onPairs(pairs: Pair[]): void }) {
  return (
    <>
      {pairs.map((pair, index) => {
        const change = (part: Partial<Pair>) => onPairs(pairs.with(index, { ...pair, ...part }));
        return (
          <div class="field-row" key={index}>
            <Input label={`${noun} name`} required value={pair.key} onValue={(key) => change({ key })} />
            <Input label={`${noun} value`} value={pair.value} onValue={(value) => change({ value })} />
            <IconButton icon="close" label="Remove" onClick={() => onPairs(pairs.toSpliced(index, 1))} />
          </div>
        );
      })}
      <div>
        <Button icon="plus" onClick={() => onPairs([...pairs, { key: "", value: "" }])}>
          Add {noun.toLowerCase()}
        </Button>
      </div>
    </>
  );
}
