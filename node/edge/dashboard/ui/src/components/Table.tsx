import { useVirtualizer } from '@tanstack/react-virtual';
import { useEffect, useMemo, useRef, useState, type KeyboardEvent, type MouseEvent, type ReactNode } from 'react';

import { navigate } from '../router';
import { Icon } from './Icon';

/** Must match `--row-height` in data.css. */
const ROW_HEIGHT = 42;
/** Shorter tables are rendered whole, so that the browser's own search finds every row. */
const MAX_UNVIRTUALIZED_ROWS = 100;
/** The least width of a column without a `width`. A table that does not fit scrolls sideways. */
const MIN_COLUMN_WIDTH = 110;
const ROWS_PER_PAGE_KEY = 10;
const collator = new Intl.Collator('en', { numeric: true });

export interface Column<Row> {
  /** Unique within the table. */
  header: string;
  /** One line; what does not fit is cut off. */
  cell: (row: Row) => ReactNode;
  /** In pixels. Columns without one share the rest. */
  width?: number;
  /** Replaces `width` on narrow screens. For a column without a `width`, it is the least width there. */
  narrowWidth?: number;
  align?: 'end';
  /** Makes the column sortable. */
  sortBy?: (row: Row) => string | number;
  /** Left out on narrow screens. */
  secondary?: boolean;
  /** For a column of buttons. */
  hideHeader?: boolean;
}

interface TableProps<Row> {
  label: string;
  columns: Column<Row>[];
  rows: readonly Row[];
  rowKey: (row: Row) => string;
  /** Makes the first cell a link and the row clickable. Arrow, Page, Home and End keys move between the links. */
  rowHref?: (row: Row) => string | undefined;
  /** Shown if there are no rows. */
  empty?: ReactNode;
}

interface Sort {
  header: string;
  direction: 'ascending' | 'descending';
}

/** A table that renders only the visible rows of a long list. Put it in a flush `Card`. */
export function Table<Row>(props: TableProps<Row>) {
  return props.rows.length === 0 && props.empty ? props.empty : <Rows {...props} />;
}

function Rows<Row>({ label, columns, rows: unsorted, rowKey, rowHref }: TableProps<Row>) {
  const [sort, setSort] = useState<Sort>();
  const sortBy = columns.find((column) => column.header === sort?.header)?.sortBy;
  const rows = useMemo(() => (sort && sortBy ? sorted(unsorted, sortBy, sort) : unsorted), [unsorted, sort, sortBy]);

  const scroller = useRef<HTMLDivElement>(null);
  const isVirtual = rows.length > MAX_UNVIRTUALIZED_ROWS;
  const virtualizer = useVirtualizer({
    count: rows.length,
    getScrollElement: () => scroller.current,
    estimateSize: () => ROW_HEIGHT,
    overscan: 12,
    // The sticky header is as high as a row.
    paddingStart: ROW_HEIGHT,
    scrollPaddingStart: ROW_HEIGHT,
  });
  const visible = virtualizer.getVirtualItems();
  const first = isVirtual ? (visible[0]?.index ?? 0) : 0;
  const end = isVirtual ? (visible.at(-1)?.index ?? 0) + 1 : rows.length;

  // After sorting or filtering, the old scroll position points at unrelated rows.
  const previous = useRef({ sort, count: rows.length });
  useEffect(() => {
    if (sort !== previous.current.sort || rows.length < previous.current.count) scroller.current?.scrollTo({ top: 0 });
    previous.current = { sort, count: rows.length };
  }, [sort, rows.length]);

  // One row link is in the tab order, so that Tab leaves the table instead of visiting every row.
  const [current, setCurrent] = useState(0);
  const tabStop = current >= first && current < end ? current : first;
  const pendingFocus = useRef<number>(undefined);
  useEffect(() => {
    if (pendingFocus.current === undefined) return;
    // After a jump the row exists only once the scroll position has caught up.
    const link = scroller.current?.querySelector<HTMLElement>(`[data-row="${pendingFocus.current}"]`);
    link?.focus();
    if (link) pendingFocus.current = undefined;
  });

  function onKeyDown(event: KeyboardEvent, index: number) {
    const steps: Record<string, number> = {
      ArrowDown: 1,
      ArrowUp: -1,
      PageDown: ROWS_PER_PAGE_KEY,
      PageUp: -ROWS_PER_PAGE_KEY,
      End: Infinity,
      Home: -Infinity,
    };
    const step = steps[event.key];
    if (!step) return;
    event.preventDefault();
    const target = Math.max(0, Math.min(rows.length - 1, index + step));
    if (target === index) return;
    pendingFocus.current = target;
    setCurrent(target);
    if (isVirtual) virtualizer.scrollToIndex(target);
  }

  const total = (widths: (number | undefined)[]) =>
    `${widths.reduce((sum: number, width) => sum + (width ?? MIN_COLUMN_WIDTH), 0)}px`;
  const widths = {
    '--wide': total(columns.map(({ width }) => width)),
    '--narrow': total(columns.map(({ secondary, narrowWidth, width }) => (secondary ? 0 : (narrowWidth ?? width)))),
  };
  return (
    <div
      ref={scroller}
      className={isVirtual ? 'table-scroller virtual' : 'table-scroller'}
      tabIndex={rowHref ? undefined : 0}
    >
      <table className="table" aria-label={label} aria-rowcount={rows.length + 1} style={widths as object}>
        <thead>
          <tr aria-rowindex={1}>
            {columns.map((column) => (
              <Header key={column.header} column={column} sort={sort} onSort={setSort} />
            ))}
          </tr>
        </thead>
        <tbody>
          <Spacer rows={first} />
          {rows.slice(first, end).map((row, offset) => {
            const index = first + offset;
            const href = rowHref?.(row);
            return (
              <tr
                key={rowKey(row)}
                aria-rowindex={index + 2}
                className={href && 'linked'}
                onClick={href ? (event) => follow(event, href) : undefined}
              >
                {columns.map((column, position) => (
                  <td key={column.header} className={classOf(column)}>
                    {href && position === 0 ? (
                      <a
                        className="row-link"
                        href={href}
                        data-row={index}
                        tabIndex={index === tabStop ? 0 : -1}
                        onFocus={() => setCurrent(index)}
                        onKeyDown={(event) => onKeyDown(event, index)}
                      >
                        {column.cell(row)}
                      </a>
                    ) : (
                      column.cell(row)
                    )}
                  </td>
                ))}
              </tr>
            );
          })}
          <Spacer rows={rows.length - end} />
        </tbody>
      </table>
    </div>
  );
}

function Header<Row>({ column, sort, onSort }: { column: Column<Row>; sort?: Sort; onSort: (sort?: Sort) => void }) {
  const { header, width, narrowWidth = width } = column;
  const widths = width === undefined ? {} : { '--width': `${width}px`, '--narrow-width': `${narrowWidth}px` };
  const direction = sort?.header === header ? sort.direction : undefined;
  // Numbers are aligned at the end, and the largest are of most interest.
  const cycle: Sort['direction'][] = column.align ? ['descending', 'ascending'] : ['ascending', 'descending'];
  const following = cycle[direction ? cycle.indexOf(direction) + 1 : 0];
  const next = following && { header, direction: following };
  return (
    <th scope="col" className={classOf(column)} style={widths as object} aria-sort={direction}>
      {column.sortBy ? (
        <button type="button" onClick={() => onSort(next)}>
          {header}
          {direction && <Icon name={direction === 'ascending' ? 'up' : 'down'} />}
        </button>
      ) : (
        <span className={column.hideHeader ? 'visually-hidden' : undefined}>{header}</span>
      )}
    </th>
  );
}

/** Stands in for rows that are not rendered. */
function Spacer({ rows }: { rows: number }) {
  return rows > 0 && <tr aria-hidden="true" style={{ height: rows * ROW_HEIGHT }} />;
}

function classOf<Row>(column: Column<Row>): string | undefined {
  return [column.align, column.secondary && 'secondary'].filter(Boolean).join(' ') || undefined;
}

function sorted<Row>(rows: readonly Row[], sortBy: (row: Row) => string | number, { direction }: Sort): Row[] {
  const sign = direction === 'ascending' ? 1 : -1;
  return rows
    .map((row) => ({ row, key: sortBy(row) }))
    .sort(
      ({ key: a }, { key: b }) =>
        sign * (typeof a === 'number' && typeof b === 'number' ? a - b : collator.compare(String(a), String(b))),
    )
    .map(({ row }) => row);
}

/** Follows a click on a row, unless it was meant for a control, ended a text selection or came from a dialog. */
function follow(event: MouseEvent, href: string): void {
  const target = event.target as Element;
  const isOnRow = event.currentTarget.contains(target) && !target.closest('a, button, label');
  if (isOnRow && !window.getSelection()?.toString()) navigate(href);
}
