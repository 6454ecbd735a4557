import { useCallback, useEffect, useState } from "preact/hooks";
import { type ApiError, asApiError, get } from "./api";
import { pause } from "./pause";

export interface Resource<T> {
  /** The last good response, which stays through passing failures. */
  data?: T;
  receivedAt?: number;
  error?: ApiError;
  reload(): void;
}

type State<T> = Omit<Resource<T>, "reload"> & { path: string };

/** What is gone or forbidden must not stay on the page as stale data. */
const isFinal = (error: ApiError) => error.status === 403 || error.status === 404;

/** Requests `path` again `intervalMs` after each response, so requests never overlap. */
export function usePoll<T>(path: string, intervalMs: number): Resource<T> {
  const [state, setState] = useState<State<T>>({ path });
  const [round, setRound] = useState(0);

  // biome-ignore lint/correctness/useExhaustiveDependencies: a new `round` restarts the loop
  useEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    void (async () => {
      while (!signal.aborted) {
        try {
          const data = await get<T>(path, signal);
          if (!signal.aborted) setState({ path, data, receivedAt: Date.now() });
        } catch (thrown) {
          if (signal.aborted) return;
          const error = asApiError(thrown);
          setState((old) => (old.path === path && !isFinal(error) ? { ...old, error } : { path, error }));
          // Each denied request is a line in the audit log.
          if (error.status === 403) return;
        }
        await pause(intervalMs, signal);
      }
    })();
    return () => controller.abort();
  }, [path, intervalMs, round]);

  const reload = useCallback(() => setRound((old) => old + 1), []);
  return state.path === path ? { ...state, reload } : { reload };
}
