import type { ComponentChildren } from "preact";
import type { ApiError } from "../lib/api";
import { clock } from "../lib/format";
import type { Resource } from "../lib/usePoll";
import { Button } from "./Button";
import { Empty, Notice } from "./Notice";
import { Prose } from "./Prose";

const TITLES: Record<number, string> = { 0: "No connection", 403: "Not allowed", 404: "Not found" };

function Failure({ error, retry }: { error: ApiError; retry(): void }) {
  return (
    <div class="card" role="alert">
      <Empty
        icon={error.status === 403 ? "lock" : "alert"}
        title={TITLES[error.status] ?? "Could not load this"}
        action={<Button onClick={retry}>Try again</Button>}
      >
        <Prose value={error.message} />
      </Empty>
    </div>
  );
}

/** Shows a resource's data, or that it is loading, has failed or is stale. */
export function Loaded<T>({ resource, children }: { resource: Resource<T>; children(data: T): ComponentChildren }) {
  const { data, error, receivedAt = 0, reload } = resource;
  if (data === undefined) {
    if (error) return <Failure error={error} retry={reload} />;
    return (
      <div class="card skeleton" role="status" aria-label="Loading">
        <span />
        <span />
        <span />
      </div>
    );
  }
  return (
    <>
      {error && (
        <Notice tone="warning">
          <strong>Showing data from {clock(receivedAt)}.</strong> <Prose value={error.message} />
        </Notice>
      )}
      {children(data)}
    </>
  );
}
