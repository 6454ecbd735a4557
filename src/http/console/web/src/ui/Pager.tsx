import { useEffect } from "preact/hooks";
import { count } from "../lib/format";
import { countParam, navigate, setParams, useRoute, withParams } from "../lib/router";
import { Button } from "./Button";

const PAGE_SIZE = 50;

/** The range that the address's `page` selects. */
export function usePage() {
  const page = Math.max(countParam(useRoute().params, "page") ?? 1, 1);
  return { offset: (page - 1) * PAGE_SIZE, limit: PAGE_SIZE };
}

export function Pager({ total }: { total: number }) {
  const { offset, limit } = usePage();
  const page = offset / limit + 1;
  const pages = Math.max(Math.ceil(total / limit), 1);
  useEffect(() => {
    if (page > pages) setParams({ page: pages });
  }, [page, pages]);
  if (pages === 1) return null;
  return (
    <nav class="card-footer" aria-label="Pages">
      <span>
        {count(offset + 1)}–{count(Math.min(offset + limit, total))} of {count(total)}
      </span>
      <Button disabled={page <= 1} onClick={() => navigate(withParams({ page: page - 1 }))}>
        Previous
      </Button>
      <Button disabled={page >= pages} onClick={() => navigate(withParams({ page: page + 1 }))}>
        Next
      </Button>
    </nav>
  );
}
