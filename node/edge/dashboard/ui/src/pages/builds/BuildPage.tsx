import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import { Card, EmptyState, Loaded, Notice, Page } from '../../components';
import { formatDateTime, formatDuration } from '../../format';
import { href } from '../../router';
import { Logs } from '../activations/Logs';
import { StateBadge } from '../apps/StateBadge';
import { Warnings } from '../logs/LogPanel';
import type { Build, FoundBuilds } from './api';

export function BuildPage({ id }: { id: string }) {
  const query = useApi<FoundBuilds>(apiPath('buildlogs'), { query: { id } });
  const build = query.data?.builds[0];
  const missing = (
    <Card>
      <EmptyState icon="build" title="No such build">
        Its log may have expired.
      </EmptyState>
    </Card>
  );
  return (
    <Page
      title={build ? `Build of ${build.name}` : 'Build'}
      parents={[{ label: 'Builds', href: href(['builds']) }]}
      badges={build && <StateBadge state={build.outcome} />}
      description={
        build && `${formatDateTime(build.start)} · ${formatDuration(build.end - build.start)} · ${build.node}`
      }
    >
      <Loaded query={query}>
        {({ warnings }) => (
          <>
            <Warnings warnings={warnings} />
            {build ? <Output build={build} /> : missing}
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Output({ build: { outcome, error, output = [] } }: { build: Build }) {
  return (
    <>
      {error && <Notice tone="danger">{error}</Notice>}
      {outcome === 'cancelled' && <Notice>The build ended because its client disconnected.</Notice>}
      <Card title="Output" flush>
        {output.length > 0 ? (
          <Logs lines={output} opensAtEnd />
        ) : (
          <p className="card-note">The build printed nothing.</p>
        )}
      </Card>
    </>
  );
}
