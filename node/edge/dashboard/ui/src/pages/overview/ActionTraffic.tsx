import { Card, LinkButton, Table, type Column } from '../../components';
import { formatNumber } from '../../format';
import { href, useQueryParam } from '../../router';
import { useCalledLinks } from '../references';
import { entriesOf, isOfApp, type ActivationStats, type Entry } from '../stats/api';
import { figureColumns, secondary } from '../stats/columns';

const MAX_SHOWN = 20;

const { column, calls, errors, errorRate, p50, p99 } = figureColumns((row: Entry) => row);
const COLUMNS: Column<Entry>[] = [
  { header: 'Action', cell: (row) => row.name, sortBy: (row) => row.name },
  calls('Calls'),
  errors,
  ...secondary(errorRate, p50, p99),
  ...secondary(column('Cold starts', (it) => it.coldStarts)),
  ...secondary({ ...column('GB-seconds', (it) => it.gbSeconds, formatNumber), width: 108 }),
];

/** The functions and sequences with the most errors, and then those with the most calls. */
export function ActionTraffic({ stats }: { stats: ActivationStats }) {
  const [range] = useQueryParam('range');
  const entries = entriesOf(stats).filter((entry) => !isOfApp(entry));
  const rows = entries.slice(0, MAX_SHOWN);
  const linkTo = useCalledLinks(rows.map(({ name }) => name));
  if (rows.length === 0) return null;
  const all = <LinkButton href={href(['actions'], { range })}>All actions</LinkButton>;
  return (
    <Card title="Busiest actions" flush actions={rows.length < entries.length && all}>
      <Table
        label="Busiest actions"
        columns={COLUMNS}
        rows={rows}
        rowKey={(row) => `${row.type} ${row.name}`}
        rowHref={(row) => linkTo(row.name, { range })}
      />
    </Card>
  );
}
