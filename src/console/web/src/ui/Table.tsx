import type { ComponentChildren } from "preact";
import { Pager, usePage } from "./Pager";

export interface Column<T> {
  title: string;
  /**
   * A `measure` column has meters. A `wide` column takes the spare width and cuts off what does not fit.
   * An `action` column hides its title.
   */
  kind?: "number" | "measure" | "wide" | "action";
  cell(row: T): ComponentChildren;
}

interface Props<T> {
  label: string;
  columns: Column<T>[];
  rows: T[];
  rowKey(row: T): string | number;
}

export function Table<T>({ label, columns, rows, rowKey }: Props<T>) {
  return (
    <div class="scroll">
      <table aria-label={label}>
        <thead>
          <tr>
            {columns.map(({ title, kind }) => (
              <th key={title} scope="col" class={kind}>
                {kind === "action" ? <span class="visually-hidden">{title}</span> : title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row) => (
            <tr key={rowKey(row)}>
              {columns.map(({ title, kind, cell }) => (
                <td key={title} class={kind}>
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
  const { offset, limit } = usePage();
  return (
    <>
      <Table {...props} rows={props.rows.slice(offset, offset + limit)} />
      <Pager total={props.rows.length} />
    </>
  );
}
