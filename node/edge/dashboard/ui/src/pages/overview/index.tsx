import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import { Card, Command, EmptyState, LinkButton, Loaded, Notice, Page } from '../../components';
import { links } from '../../links';
import { useAppsWithStatus } from '../apps/api';
import { Attention } from '../attention/Attention';
import { useSize } from '../state/api';
import { SizeStats } from '../state/SizeStats';
import { useStats } from '../stats/api';
import { Coverage } from '../stats/Coverage';
import { Metrics } from '../stats/Metrics';
import { RangePicker, useRange } from '../stats/period';
import { Refusals } from '../stats/Refusals';
import { ActionTraffic } from './ActionTraffic';
import { AppTraffic } from './AppTraffic';

export function OverviewSection() {
  const stats = useStats();
  const range = useRange();
  const apps = useAppsWithStatus().data ?? [];
  return (
    <Page title="Overview" actions={<RangePicker />}>
      <Attention />
      <Coverage stats={stats.data} />
      <Refusals stats={stats.data} />
      <Loaded query={stats}>
        {(data) =>
          data.total.activations === 0 ? (
            <>
              <AppTraffic apps={apps} />
              <Idle period={range.label} />
            </>
          ) : (
            <Metrics stats={data} scope={{}}>
              <ActionTraffic stats={data} />
              <AppTraffic apps={apps} />
            </Metrics>
          )
        }
      </Loaded>
      {stats.isSuccess && <StoredState />}
    </Page>
  );
}

function StoredState() {
  const { data, error } = useSize();
  if (error) {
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
              title={`No calls in the last ${period}`}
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
