import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { setParams, useRoute } from "../lib/router";
import { parseSort, type SortKey, sorted } from "../lib/sort";
import { Icon } from "./Icon";
import { Pager, usePage } from "./Pager";

export interface Column<T> {
  title: string;
  /**
   * A `measure` column has meters. A `wide` column takes the spare width and cuts off what does not fit.
   * An `action` column hides its title.
   */
  kind?: "number" | "measure" | "wide" | "action";
  /** The API's field if the API sorts the list, or what to sort by if all rows are in the browser. */
  sort?: string | ((row: T) => SortKey);
  cell(row: T): ComponentChildren;
}

interface Props<T> {
  label: string;
  columns: Column<T>[];
  rows: T[];
  rowKey(row: T): string | number;
  /** The order in which the rows come, as a `sort` parameter. */
  defaultSort?: string;
  /** The address's parameter, for a page with several tables. */
  sortParam?: string;
}

const sortId = <T,>({ title, sort }: Column<T>) =>
  typeof sort === "string" ? sort : title.toLowerCase().replace(/\W+/g, "_");

function useOrder<T>({ columns, rows, defaultSort = "", sortParam = "sort" }: Props<T>) {
  const { id, descending } = parseSort(useRoute().params.get(sortParam) ?? defaultSort);
  const column = columns.find((column) => column.sort && sortId(column) === id);
  return {
    column,
    descending,
    rows: typeof column?.sort === "function" ? sorted(rows, column.sort, descending) : rows,
  };
}

/** A list that the API sorts is loaded anew, and the button that was pressed gets the focus back. */
let pressedId: string | null = null;

function SortButton<T>({ column, param, descending }: { column: Column<T>; param: string; descending?: boolean }) {
  const ref = useRef<HTMLButtonElement>(null);
  const id = sortId(column);
  useLayoutEffect(() => {
    if (pressedId !== id) return;
    pressedId = null;
    ref.current?.focus({ preventScroll: true });
  }, [id]);

  function press() {
    const highestFirst = descending === undefined ? column.kind === "number" || column.kind === "measure" : !descending;
    pressedId = typeof column.sort === "string" ? id : null;
    setParams({ [param]: highestFirst ? `-${id}` : id, page: null });
  }

  return (
    <button type="button" class="sort" ref={ref} onClick={press}>
      {column.title}
      <Icon name="arrow" />
    </button>
  );
}

/** In a narrow window each row becomes a block, whose cells show their `data-title`. */
export function Table<T>(props: Props<T> & { range?: { offset: number; limit: number } }) {
  const { label, columns, rowKey, range, sortParam = "sort" } = props;
  const order = useOrder(props);
  const rows = range ? order.rows.slice(range.offset, range.offset + range.limit) : order.rows;
  return (
    <div class="scroll">
      <table aria-label={label}>
        <thead>
          <tr>
            {columns.map((column) => {
              const { title, kind, sort } = column;
              const descending = column === order.column ? order.descending : undefined;
              const direction = descending ? "descending" : "ascending";
              return (
                <th key={title} scope="col" class={kind} aria-sort={descending === undefined ? undefined : direction}>
                  {sort ? (
                    <SortButton column={column} param={sortParam} descending={descending} />
                  ) : (
                    <span class={kind === "action" ? "visually-hidden" : undefined}>{title}</span>
                  )}
                </th>
              );
            })}
          </tr>
        </thead>
        <tbody>
          {rows.map((row) => (
            <tr key={rowKey(row)}>
              {columns.map(({ title, kind, cell }) => (
                <td key={title} class={kind} data-title={kind === "action" ? undefined : title}>
                  {cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

export const partitionKey = (row: { topic: string; partition: number }) => `${row.topic}/${row.partition}`;

/** A table whose rows are all in the browser already. */
export function PagedTable<T>(props: Props<T>) {
  return (
    <>
      <Table {...props} range={usePage()} />
      <Pager total={props.rows.length} />
    </>
  );
}

/** The parameters of a list that the API searches, sorts and pages. */
export function useListParams() {
  const { params } = useRoute();
  return { search: params.get("search"), sort: params.get("sort"), ...usePage() };
}
