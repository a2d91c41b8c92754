import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import type { ActivationStats } from '../../api/types';
import { Card, Command, EmptyState, LinkButton, Loaded, Notice, Page, Table, type Column } from '../../components';
import { formatCount, formatDuration, formatNumber } from '../../format';
import { links } from '../../links';
import { useAppsWithStatus } from '../apps/api';
import { Attention } from '../attention/Attention';
import { isUnsupported, useSize } from '../state/api';
import { SizeStats } from '../state/SizeStats';
import { AppTraffic } from './AppTraffic';
import { Metrics } from './Metrics';
import { RangePicker, useRange, useStats } from './range';

type Row = ActivationStats['actions'][number];

function figure(
  header: string,
  value: (row: Row) => number | undefined,
  format: (value?: number) => string,
): Column<Row> {
  return { header, width: 120, align: 'end', cell: (row) => format(value(row)), sortBy: (row) => value(row) ?? 0 };
}

const COLUMNS: Column<Row>[] = [
  { header: 'Action', cell: (row) => row.name, sortBy: (row) => row.name },
  figure('Activations', (row) => row.activations, formatCount),
  {
    ...figure('Failed', (row) => row.failures, formatCount),
    width: 84,
    cell: (row) => (
      <span className={row.failures > 0 ? 'toned tone-danger' : undefined}>{formatCount(row.failures)}</span>
    ),
  },
  { ...figure('p50', (row) => row.duration?.p50, formatDuration), secondary: true },
  { ...figure('p99', (row) => row.duration?.p99, formatDuration), secondary: true },
  { ...figure('Cold starts', (row) => row.coldStarts, formatCount), secondary: true },
  { ...figure('GB-seconds', (row) => row.gbSeconds, formatNumber), secondary: true },
];

export function OverviewSection() {
  const stats = useStats();
  const { range } = useRange();
  const apps = useAppsWithStatus().data ?? [];
  return (
    <Page title="Overview">
      <Attention />
      {apps.length > 0 && <AppTraffic apps={apps} />}
      <div className="row">
        <RangePicker />
      </div>
      <Loaded query={stats}>
        {(data) =>
          data.total.activations === 0 && data.storesAllRecords ? (
            <Idle period={range.label} />
          ) : (
            <>
              <Metrics stats={data} />
              <Card title="Busiest actions" flush>
                <Table
                  label="Busiest actions"
                  columns={COLUMNS}
                  rows={data.actions.filter((row) => !apps.some(({ name }) => name === row.name))}
                  rowKey={(row) => row.name}
                  rowHref={(row) => links.action(row.name, { tab: 'metrics', range: range.value })}
                  empty={<EmptyState icon="activation" title="No stored activations in this period" />}
                />
              </Card>
            </>
          )
        }
      </Loaded>
      {stats.isSuccess && <StoredState />}
    </Page>
  );
}

function StoredState() {
  const { data, error } = useSize();
  if (error && !isUnsupported(error)) {
    return <Notice tone="warning">The size of the stored state is unknown. {error.message}</Notice>;
  }
  return data && data.keys > 0 && <SizeStats size={data} />;
}

function Idle({ period }: { period: string }) {
  const count = useApi<{ actions: number }>(apiPath('actions'), { query: { count: true }, refetchInterval: 5000 });
  const create = (
    <>
      <LinkButton needs="deployer" variant="primary" icon="plus" href={links.newAction()}>
        Create an action
      </LinkButton>
      <Command>whisp init hello && cd hello && whisp deploy</Command>
    </>
  );
  return (
    <Card>
      <Loaded query={count}>
        {({ actions }) =>
          actions === 0 ? (
            <EmptyState icon="action" title="Welcome to Whisp" action={create}>
              This namespace has no actions yet. Write one here, or deploy a project from your terminal.
            </EmptyState>
          ) : (
            <EmptyState
              icon="activation"
              title={`No activations in the last ${period}`}
              action={<LinkButton href="#/actions">Go to actions</LinkButton>}
            >
              Invoke an action or choose a longer period to see rate, latency, errors, cold starts and cost.
            </EmptyState>
          )
        }
      </Loaded>
    </Card>
  );
}
