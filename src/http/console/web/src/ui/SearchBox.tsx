import { useEffect, useRef, useState } from "preact/hooks";
import { setParams, useRoute } from "../lib/router";
import { Icon } from "./Icon";

const TYPING_PAUSE_MS = 250;

/** Edits a parameter of the address, and returns to the first page when it changes. */
export function SearchBox({ label, param = "search" }: { label: string; param?: string }) {
  const value = useRoute().params.get(param) ?? "";
  const [draft, setDraft] = useState<string | null>(null);
  const timer = useRef<number>();
  useEffect(() => () => clearTimeout(timer.current), []);

  function edit(text: string) {
    setDraft(text);
    clearTimeout(timer.current);
    timer.current = setTimeout(() => {
      setParams({ [param]: text, page: null });
      setDraft(null);
    }, TYPING_PAUSE_MS);
  }

  return (
    <div class="search">
      <Icon name="search" />
      <input
        type="search"
        aria-label={label}
        placeholder={label}
        spellcheck={false}
        value={draft ?? value}
        onInput={(event) => edit(event.currentTarget.value)}
      />
      <kbd>/</kbd>
    </div>
  );
}
