/** Resolves after `ms`, or later if the tab is hidden then. An abort resolves it at once. */
export function pause(ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const finish = () => {
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", finishIfVisible);
      signal.removeEventListener("abort", finish);
      resolve();
    };
    const finishIfVisible = () => {
      if (!document.hidden) finish();
    };
    const timer = setTimeout(finishIfVisible, ms);
    document.addEventListener("visibilitychange", finishIfVisible);
    signal.addEventListener("abort", finish);
    if (signal.aborted) finish();
  });
}
