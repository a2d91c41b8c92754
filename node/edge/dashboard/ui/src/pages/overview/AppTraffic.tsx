import { Card, LinkButton, Table, type Column } from '../../components';
import { formatCount, MISSING } from '../../format';
import { links } from '../../links';
import { href } from '../../router';
import { OVERVIEW_RELOAD_MS, useAppStats, type App, type VersionFigures } from '../apps/api';
import { HealthBadge } from '../apps/Status';

/** Each row asks every node for its figures. */
const MAX_SHOWN = 10;

type Figure = (version: VersionFigures) => number;

function total(header: string, figure: Figure): Column<App> {
  return { header, width: 120, narrowWidth: 76, align: 'end', cell: (app) => <Total app={app} figure={figure} /> };
}

const COLUMNS: Column<App>[] = [
  { header: 'App', narrowWidth: 100, cell: ({ name }) => name },
  { header: 'Health', width: 120, narrowWidth: 100, cell: ({ status }) => <HealthBadge status={status} /> },
  total('Requests', ({ requests }) => requests),
  total('Failed', ({ statuses }) => statuses['5xx'] ?? 0),
];

/** The requests to the apps that were updated last. */
export function AppTraffic({ apps }: { apps: App[] }) {
  const rows = [...apps].sort((a, b) => b.updated - a.updated).slice(0, MAX_SHOWN);
  const all = <LinkButton href={href(['apps'])}>All {formatCount(apps.length)} apps</LinkButton>;
  return (
    <Card title="Apps in the last hour" flush actions={rows.length < apps.length && all}>
      <Table
        label="Apps in the last hour"
        columns={COLUMNS}
        rows={rows}
        rowKey={({ name }) => name}
        rowHref={({ name }) => links.app(name)}
      />
      <div className="card-footer">The figures below count functions, tasks and a sample of these requests.</div>
    </Card>
  );
}

function Total({ app, figure }: { app: App; figure: Figure }) {
  const { data, error } = useAppStats(app.name, OVERVIEW_RELOAD_MS);
  if (!data || error) return <span title={error?.message}>{MISSING}</span>;
  return formatCount(data.versions.reduce((sum, version) => sum + figure(version), 0));
}
