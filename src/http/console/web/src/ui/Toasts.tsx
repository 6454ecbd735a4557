import { createStore, useStore } from "../lib/store";
import { Text } from "./Text";

const SHOWN_MS = 5000;
const message = createStore<string | null>(null);
let timer: number | undefined;

/** Confirms an action for a few seconds. */
export function toast(text: string): void {
  message.set(text);
  clearTimeout(timer);
  timer = setTimeout(() => message.set(null), SHOWN_MS);
}

export function Toasts() {
  const text = useStore(message);
  return (
    <div class="toasts" role="status">
      {text && (
        <p>
          <Text value={text} />
        </p>
      )}
    </div>
  );
}
