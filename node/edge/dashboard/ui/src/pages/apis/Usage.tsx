import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import {
  Card,
  EmptyState,
  Loaded,
  Plot,
  Segmented,
  Stat,
  Stats,
  Table,
  type Column,
  type Series,
} from '../../components';
import { formatCount, formatDuration, formatPercent } from '../../format';
import { useQueryParam, type Query } from '../../router';
import { callsInClass, useKeyNames, type Api, type Totals, type UsageReport, type UsageRow } from './api';
import { CallFilters, useCallFilter } from './filters';

const POLL_INTERVAL_MS = 5000;
/** Each is the node's default range for its interval. */
const RANGES = [
  { value: 'minute', label: '1 h', stepMs: 60_000 },
  { value: 'hour', label: '24 h', stepMs: 3_600_000 },
  { value: 'day', label: '30 d', stepMs: 86_400_000 },
] as const;

function useReport(query: Query) {
  return useApi<UsageReport & { interval: string }>(apiPath('apiusage'), {
    query,
    refetchInterval: POLL_INTERVAL_MS,
    keepPrevious: true,
  });
}

export function Usage({ api }: { api: Api }) {
  const [requested, setRange] = useQueryParam('interval', RANGES[0].value);
  const interval = rangeOf(requested).value;
  const query = { ...useCallFilter(api), interval };
  const report = useReport({ ...query, group: 'none' });
  const keyName = useKeyNames(api);

  return (
    <>
      <div className="row between">
        <div className="row">
          <CallFilters api={api} />
        </div>
        <Segmented<string> label="Period" options={RANGES} value={interval} onChange={setRange} />
      </div>
      <Loaded query={report}>
        {(data) =>
          data.total.calls === 0 ? (
            <Card>
              <EmptyState icon="activation" title="No calls in this period">
                Calls are counted about a second after they end.
              </EmptyState>
            </Card>
          ) : (
            <>
              <Summary total={data.total} />
              <Plots report={data} stepMs={rangeOf(data.interval).stepMs} period={data.interval} />
              <Breakdown header="Operation" query={{ ...query, group: 'operation' }} nameOf={(id) => id} />
              {api.usesKeys && (
                <Breakdown
                  header="Key"
                  query={{ ...query, group: 'key' }}
                  nameOf={(id) => (id ? keyName(id) : '(no key)')}
                />
              )}
            </>
          )
        }
      </Loaded>
    </>
  );
}

function rangeOf(interval: string) {
  return RANGES.find(({ value }) => value === interval) ?? RANGES[0];
}

function Summary({ total }: { total: Totals }) {
  const [refused, failed] = [callsInClass(total, '4'), callsInClass(total, '5')];
  const share = (calls: number) => `${formatPercent(calls / total.calls)} of calls`;
  return (
    <Stats>
      <Stat label="Calls" value={formatCount(total.calls)} />
      <Stat label="Client errors (4xx)" value={formatCount(refused)} hint={share(refused)} />
      <Stat
        label="Server errors (5xx)"
        value={formatCount(failed)}
        hint={share(failed)}
        tone={failed ? 'danger' : undefined}
      />
      <Stat
        label="Latency, p95"
        value={formatDuration(total.latencyMs.p95)}
        hint={`Mean ${formatDuration(total.latencyMs.mean)}`}
      />
    </Stats>
  );
}

function Plots({ report, stepMs, period }: { report: UsageReport; stepMs: number; period: string }) {
  const times = Array.from(
    { length: Math.ceil((report.upto - report.since) / stepMs) },
    (_, index) => report.since + index * stepMs,
  );
  const byStart = new Map(report.rows.map((row) => [row.start, row]));
  const values = (read: (row: Totals) => number, idle: 0 | null) =>
    times.map((time) => {
      const row = byStart.get(time);
      return row ? read(row) : idle;
    });
  const succeeded = (row: Totals) => row.calls - callsInClass(row, '4') - callsInClass(row, '5');
  const calls: Series[] = [
    { label: '2xx and 3xx', tone: 'success', shape: 'bars', values: values(succeeded, 0) },
    { label: '4xx', tone: 'warning', shape: 'bars', values: values((row) => callsInClass(row, '4'), 0) },
    { label: '5xx', tone: 'danger', shape: 'bars', values: values((row) => callsInClass(row, '5'), 0) },
  ];
  const latency: Series[] = [
    { label: 'p50', tone: 'accent', values: values((row) => row.latencyMs.p50, null) },
    { label: 'p95', tone: 'info', values: values((row) => row.latencyMs.p95, null) },
    { label: 'p99', tone: 'warning', values: values((row) => row.latencyMs.p99, null) },
  ];
  return (
    <div className="columns">
      <Card title={`Calls per ${period}`}>
        <Plot label="Calls by status" times={times} series={calls} />
      </Card>
      <Card title="Latency">
        <Plot label="Latency" times={times} series={latency} format={formatDuration} />
      </Card>
    </div>
  );
}

interface Group {
  /** An operation, a key's ID, or empty for calls without a key. */
  id: string;
  calls: number;
  refused: number;
  failed: number;
  totalMs: number;
  maxMs: number;
}

function Breakdown({ header, query, nameOf }: { header: string; query: Query; nameOf: (id: string) => string }) {
  const figure = (title: string, read: (group: Group) => number, format = formatCount): Column<Group> => ({
    header: title,
    cell: (group) => format(read(group)),
    sortBy: read,
    width: 110,
    align: 'end',
    secondary: title !== 'Calls',
  });
  const columns: Column<Group>[] = [
    { header, cell: (group) => nameOf(group.id) },
    figure('Calls', (group) => group.calls),
    figure('4xx', (group) => group.refused),
    figure('5xx', (group) => group.failed),
    figure('Mean', (group) => group.totalMs / group.calls, formatDuration),
    figure('Slowest', (group) => group.maxMs, formatDuration),
  ];
  const title = `By ${header.toLowerCase()}`;
  return (
    <Card title={title} flush>
      <Loaded query={useReport(query)}>
        {({ rows }) => <Table label={title} columns={columns} rows={sumPeriods(rows)} rowKey={(group) => group.id} />}
      </Loaded>
    </Card>
  );
}

/** The busiest first. */
function sumPeriods(rows: UsageRow[]): Group[] {
  const groups = new Map<string, Group>();
  for (const row of rows) {
    const id = row.operation ?? row.key ?? '';
    const group = groups.get(id) ?? { id, calls: 0, refused: 0, failed: 0, totalMs: 0, maxMs: 0 };
    group.calls += row.calls;
    group.refused += callsInClass(row, '4');
    group.failed += callsInClass(row, '5');
    group.totalMs += row.calls * row.latencyMs.mean;
    group.maxMs = Math.max(group.maxMs, row.latencyMs.max);
    groups.set(id, group);
  }
  return [...groups.values()].sort((a, b) => b.calls - a.calls);
}
