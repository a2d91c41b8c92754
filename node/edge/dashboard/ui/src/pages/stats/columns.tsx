import type { Column } from '../../components';
import { formatCount, formatLatency, formatPercent } from '../../format';
import { errorRate, errorsOf, type Figures } from './api';

/** The columns from which tables of figures choose. A row without calls has no figures, and shows dashes. */
export function figureColumns<Row>(figuresOf: (row: Row) => Figures | undefined) {
  function column(header: string, pick: (figures: Figures) => number | undefined, format = formatCount): Column<Row> {
    const value = (row: Row) => {
      const figures = figuresOf(row);
      return figures && pick(figures);
    };
    return {
      header,
      width: 96,
      narrowWidth: 74,
      align: 'end',
      cell: (row) => format(value(row)),
      sortBy: (row) => value(row) ?? -1,
    };
  }
  const alarming = (plain: Column<Row>): Column<Row> => ({
    ...plain,
    cell: (row) => (
      <span className={errorRate(figuresOf(row)) ? 'toned tone-danger' : undefined}>{plain.cell(row)}</span>
    ),
  });
  return {
    column,
    calls: (header: string) => ({ ...column(header, (it) => it.activations), width: 108, narrowWidth: 80 }),
    errors: alarming(column('Errors', errorsOf)),
    errorRate: alarming(column('Error rate', errorRate, formatPercent)),
    p50: column('p50', (it) => it.duration?.p50, formatLatency),
    p99: { ...column('p99', (it) => it.duration?.p99, formatLatency), narrowWidth: 84 },
  };
}

/** Leaves `columns` out on narrow screens. */
export function secondary<Row>(...columns: Column<Row>[]): Column<Row>[] {
  return columns.map((column) => ({ ...column, secondary: true }));
}
