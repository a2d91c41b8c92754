/** The cluster's last 30 days, from the daily usage counters of all namespaces. */
import { useQuery } from '@tanstack/react-query';

import { request } from '../../api/http';
import { Card, Loaded, Plot, Table, type Column, type Series } from '../../components';
import { formatCount, formatNumber } from '../../format';

const DAYS = 30;
const DAY_MS = 86_400_000;
const RELOAD_MS = 60_000;

type Figure = 'activations' | 'failures' | 'coldStarts' | 'gbSeconds';
type Row = Record<Figure, number> & { day?: string; namespace?: string };

function figure(header: string, member: Figure, format = formatCount): Column<Row> {
  const value = (row: Row) => row[member];
  return { header, width: 120, narrowWidth: 96, align: 'end', cell: (row) => format(value(row)), sortBy: value };
}

const COLUMNS: Column<Row>[] = [
  { header: 'Namespace', cell: (row) => row.namespace },
  figure('Activations', 'activations'),
  figure('Failed', 'failures'),
  { ...figure('Cold starts', 'coldStarts'), secondary: true },
  { ...figure('GB-seconds', 'gbSeconds', formatNumber), secondary: true },
];

async function read(signal: AbortSignal) {
  const today = Math.floor(Date.now() / DAY_MS);
  const times = Array.from({ length: DAYS }, (_, index) => (today - DAYS + 1 + index) * DAY_MS);
  const dates = times.map((time) => new Date(time).toISOString().slice(0, 10));
  const report = (by: string) =>
    request<{ rows: Row[] }>('GET', '/_admin/v1/usage', { query: { from: dates[0], to: dates.at(-1), by }, signal });
  const byDay = await report('day');
  const byNamespace = await report('namespace');
  return {
    times,
    days: dates.map((date) => byDay.rows.find(({ day }) => day === date)),
    namespaces: byNamespace.rows.sort((a, b) => b.activations - a.activations),
  };
}

export function History() {
  const query = useQuery({ queryKey: ['usage'], queryFn: ({ signal }) => read(signal), refetchInterval: RELOAD_MS });
  return <Loaded query={query}>{(usage) => <Usage {...usage} />}</Loaded>;
}

function Usage({ times, days, namespaces }: Awaited<ReturnType<typeof read>>) {
  const bars = (label: string, tone: Series['tone'], value: (row: Row) => number): Series => ({
    label,
    tone,
    shape: 'bars',
    values: days.map((row) => (row ? value(row) : 0)),
  });
  const plot = (title: string, series: Series[]) => (
    <Card title={title} actions={<span className="hint">per day in UTC</span>}>
      <Plot label={`${title} per day`} times={times} series={series} />
    </Card>
  );
  return (
    <>
      <div className="columns">
        {plot('Activations', [
          bars('Succeeded', 'accent', (row) => row.activations - row.failures),
          bars('Failed', 'danger', (row) => row.failures),
        ])}
        {plot('Usage', [bars('GB-seconds', 'success', (row) => row.gbSeconds)])}
      </div>
      <Card title={`Namespaces in the last ${DAYS} days`} flush>
        <Table
          label="Usage by namespace"
          columns={COLUMNS}
          rows={namespaces}
          rowKey={(row) => row.namespace ?? ''}
          empty={<p className="card-note">No usage has been counted yet.</p>}
        />
      </Card>
    </>
  );
}
