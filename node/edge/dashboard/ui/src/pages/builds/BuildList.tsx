import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import { Card, EmptyState, Loaded, Table, Timestamp, TIMESTAMP_WIDTHS, type Column } from '../../components';
import { formatDuration, MISSING } from '../../format';
import { links } from '../../links';
import { StateBadge } from '../apps/StateBadge';
import { Warnings } from '../logs/LogPanel';
import type { Build, FoundBuilds } from './api';

const RELOAD_MS = 10_000;

const COLUMNS: Column<Build>[] = [
  { header: 'Name', cell: ({ name }) => name },
  { header: 'Outcome', width: 120, narrowWidth: 100, cell: ({ outcome }) => <StateBadge state={outcome} /> },
  { header: 'Started', ...TIMESTAMP_WIDTHS, cell: ({ start }) => <Timestamp ms={start} /> },
  { header: 'Duration', width: 100, secondary: true, cell: ({ start, end }) => formatDuration(end - start) },
  { header: 'Error', secondary: true, cell: ({ error }) => (error ? <span title={error}>{error}</span> : MISSING) },
];

/** With `name`, only the builds of that action or app. */
export function BuildList({ name }: { name?: string }) {
  const query = useApi<FoundBuilds>(apiPath('buildlogs'), { query: { name }, refetchInterval: RELOAD_MS });
  const empty = (
    <EmptyState icon="build" title="No recent builds">
      A deployment builds if it installs dependencies or compiles code. The build appears here when it ends.
    </EmptyState>
  );
  return (
    <Card flush>
      <Loaded query={query}>
        {({ builds, warnings }) => (
          <>
            <Warnings warnings={warnings} />
            <Table
              label="Builds"
              columns={COLUMNS}
              rows={builds}
              rowKey={({ id }) => id}
              rowHref={({ id }) => links.build(id)}
              empty={empty}
            />
          </>
        )}
      </Loaded>
    </Card>
  );
}
