import { Card, LinkButton, Notice, Table, type Column } from '../../components';
import { formatCount } from '../../format';
import { links } from '../../links';
import { href, useQueryParam } from '../../router';
import type { App } from '../apps/api';
import { HealthBadge } from '../apps/Status';
import { entriesOf, useStats, type Figures } from '../stats/api';
import { figureColumns, secondary } from '../stats/columns';

const MAX_SHOWN = 10;

type Row = App & { figures?: Figures };

const { calls, errors, errorRate, p50, p99 } = figureColumns((row: Row) => row.figures);
const COLUMNS: Column<Row>[] = [
  { header: 'App', narrowWidth: 100, cell: ({ name }) => name },
  { header: 'Health', width: 120, narrowWidth: 100, cell: ({ status }) => <HealthBadge status={status} /> },
  calls('Requests'),
  errors,
  ...secondary(errorRate, p50, p99),
];

/** The apps with the most errors and requests, and then those without any. */
export function AppTraffic({ apps }: { apps: App[] }) {
  const [range] = useQueryParam('range');
  const { data, error } = useStats({ type: 'app' }, { enabled: apps.length > 0 });
  if (apps.length === 0) return null;
  const entries = data ? entriesOf(data) : [];
  const ranks = new Map(entries.map(({ name }, index) => [name, index]));
  const rank = ({ name }: App) => ranks.get(name) ?? entries.length;
  const shown = [...apps].sort((a, b) => rank(a) - rank(b)).slice(0, MAX_SHOWN);
  const all = <LinkButton href={href(['apps'])}>All {formatCount(apps.length)} apps</LinkButton>;
  return (
    <Card title="Busiest apps" flush actions={shown.length < apps.length && all}>
      {error && <Notice tone="warning">Their requests could not be loaded. {error.message}</Notice>}
      <Table
        label="Busiest apps"
        columns={COLUMNS}
        rows={shown.map((app) => ({ ...app, figures: entries[rank(app)] }))}
        rowKey={({ name }) => name}
        rowHref={({ name }) => links.app(name, { range })}
      />
    </Card>
  );
}
