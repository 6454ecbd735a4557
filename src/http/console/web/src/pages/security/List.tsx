import type { ComponentChildren } from "preact";
import { plural } from "../../lib/format";
import { useRoute } from "../../lib/router";
import { url } from "../../lib/url";
import { type Resource, usePoll } from "../../lib/usePoll";
import type { Page } from "../../types";
import { Card } from "../../ui/Card";
import { Loaded } from "../../ui/Loaded";
import { Empty } from "../../ui/Notice";
import { Pager } from "../../ui/Pager";
import { SearchBox } from "../../ui/SearchBox";
import { useListParams } from "../../ui/Table";

/** What the dialog of a change calls when it has succeeded, and when it ends. */
export interface Change {
  onChange(): void;
  onClose(): void;
}

export const useList = <T,>(path: string) => usePoll<Page<T>>(url(path, useListParams()), 5000);

interface Props<T> {
  noun: string;
  resource: Resource<Page<T>>;
  /** The button that adds one. */
  add: ComponentChildren;
  children(items: T[]): ComponentChildren;
}

/** The search, table and pages of ACLs, users or quotas. */
export function List<T>({ noun, resource, add, children }: Props<T>) {
  const search = useRoute().params.get("search");
  return (
    <>
      <div class="toolbar">
        <SearchBox label={`Search ${noun}s`} />
        <span class="total">{resource.data && plural(resource.data.total, noun)}</span>
        {resource.error?.status !== 403 && add}
      </div>
      <Loaded resource={resource}>
        {({ items, total }) => (
          <Card>
            {total > 0 && children(items)}
            {total === 0 &&
              (search ? <Empty icon="search" title={`No ${noun} matches`} /> : <Empty title={`No ${noun}s`} />)}
            <Pager total={total} />
          </Card>
        )}
      </Loaded>
    </>
  );
}
