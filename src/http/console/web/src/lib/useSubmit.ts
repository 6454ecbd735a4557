import { useRef, useState } from "preact/hooks";

/** Runs a form's action, one at a time, and keeps the message of its failure. */
export function useSubmit(action: () => Promise<void>) {
  const running = useRef(false);
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState<string | null>(null);

  async function submit(event: Event) {
    event.preventDefault();
    if (running.current) return;
    running.current = true;
    setBusy(true);
    setError(null);
    try {
      await action();
    } catch (thrown) {
      setError(thrown instanceof Error ? thrown.message : String(thrown));
    } finally {
      running.current = false;
      setBusy(false);
    }
  }

  return { submit, busy, error };
}
