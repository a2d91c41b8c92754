/** An app's requests of the last hour. The nodes count all of them, whereas few have a record. */
import { Card, Loaded, Notice, Stat, Stats, Table, type Column } from '../../components';
import { formatCount, formatDuration, formatPercent } from '../../format';
import { useAppStats, type AppStats, type VersionFigures } from './api';

const STATUSES = ['2xx', '3xx', '4xx', '5xx'];

function figure(header: string, cell: Column<VersionFigures>['cell'], secondary = false): Column<VersionFigures> {
  return { header, width: 100, narrowWidth: 72, align: 'end', secondary, cell };
}

const COLUMNS: Column<VersionFigures>[] = [
  { header: 'Version', narrowWidth: 64, cell: ({ version }) => version },
  figure('Requests', ({ requests }) => formatCount(requests)),
  ...STATUSES.map((name) => figure(name, ({ statuses }) => formatCount(statuses[name] ?? 0), name !== '5xx')),
  figure('p50', ({ p50Ms }) => formatDuration(p50Ms)),
  figure('p99', ({ p99Ms }) => formatDuration(p99Ms)),
];

export function Traffic({ name }: { name: string }) {
  return <Loaded query={useAppStats(name)}>{(stats) => <Figures stats={stats} />}</Loaded>;
}

export function MissingNodes({ stats: { missingNodes } }: { stats: AppStats }) {
  return (
    missingNodes.length > 0 && (
      <Notice tone="warning">These figures lack the nodes that did not answer: {missingNodes.join(', ')}.</Notice>
    )
  );
}

function Figures({ stats }: { stats: AppStats }) {
  const total = (of: (version: VersionFigures) => number) => stats.versions.reduce((sum, row) => sum + of(row), 0);
  const requests = total((version) => version.requests);
  const errors = total(({ statuses }) => statuses['5xx'] ?? 0);
  return (
    <>
      <MissingNodes stats={stats} />
      <Stats>
        <Stat label="Requests" value={formatCount(requests)} hint="In the last hour" />
        <Stat
          label="Server errors"
          value={formatCount(errors)}
          hint={requests > 0 && `${formatPercent(errors / requests)} of requests`}
          tone={errors > 0 ? 'danger' : undefined}
        />
        <Stat label="Cold starts" value={formatCount(total(({ coldStarts }) => coldStarts))} hint="In the last hour" />
        <Stat label="Containers" value={formatCount(stats.containers)} hint="Now" />
        <Stat label="Open streams" value={formatCount(stats.openStreams)} hint="Including WebSockets" />
      </Stats>
      <Card title="Requests by version" flush>
        <Table
          label="Requests by version"
          columns={COLUMNS}
          rows={stats.versions}
          rowKey={({ version }) => version}
          empty={<p className="card-note">No requests in the last hour.</p>}
        />
      </Card>
    </>
  );
}
