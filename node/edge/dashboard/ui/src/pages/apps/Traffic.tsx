/** An app's requests of the last hour. The nodes count all of them, whereas few have a record. */
import { Card, Loaded, Plot, Stat, Stats, Table, type Column, type Series } from '../../components';
import { formatCount, formatDuration, formatNumber, formatPercent } from '../../format';
import { useAppStats, type AppStats, type MinuteFigures, type VersionFigures } from './api';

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

function Plots({ minutes }: { minutes: MinuteFigures[] }) {
  const times = minutes.map(({ start }) => start);
  const values = (member: keyof MinuteFigures) => minutes.map((minute) => minute[member]);
  const plot = (title: string, unit: string, format: (value: number) => string, series: Series[]) => (
    <Card title={title} actions={<span className="hint">{unit}</span>}>
      <Plot label={`${title}, ${unit}`} times={times} series={series} format={format} height={140} />
    </Card>
  );
  return (
    <div className="columns three">
      {plot('Rate', 'per minute', formatNumber, [
        { label: 'Requests', tone: 'accent', shape: 'bars', values: values('requests') },
      ])}
      {plot('Errors', 'per minute', formatNumber, [
        { label: '5xx', tone: 'danger', shape: 'bars', values: values('errors') },
      ])}
      {plot('Latency', 'until the response begins', formatDuration, [
        { label: 'p50', tone: 'accent', shape: 'area', values: values('p50Ms') },
        { label: 'p99', tone: 'warning', values: values('p99Ms') },
      ])}
    </div>
  );
}

function Figures({ stats }: { stats: AppStats }) {
  const total = (of: (version: VersionFigures) => number) => stats.versions.reduce((sum, row) => sum + of(row), 0);
  const requests = total((version) => version.requests);
  const errors = total(({ statuses }) => statuses['5xx'] ?? 0);
  return (
    <>
      <Stats>
        <Stat label="Requests" value={formatCount(requests)} hint="In the last hour" />
        <Stat
          label="Server errors"
          value={formatCount(errors)}
          hint={requests > 0 && `${formatPercent(errors / requests)} of requests`}
          tone={errors > 0 ? 'danger' : undefined}
        />
        <Stat label="Cold starts" value={formatCount(total(({ coldStarts }) => coldStarts))} hint="In the last hour" />
        <Stat label="Open streams" value={formatCount(stats.openStreams)} hint="Including WebSockets" />
      </Stats>
      {stats.timeline && <Plots minutes={stats.timeline.minutes} />}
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
