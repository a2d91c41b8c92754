import { useState } from 'react';

import { matcher } from '../../api/entities';
import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import {
  Button,
  Card,
  Command,
  EmptyState,
  Loaded,
  Page,
  SearchField,
  Table,
  Time,
  type Column,
} from '../../components';
import { formatCount, plural } from '../../format';
import { useQueryParam } from '../../router';
import { apiLink, callsInClass, useApis, type Api, type UsageReport } from './api';
import { OperationDialog } from './OperationDialog';

const POLL_INTERVAL_MS = 10_000;

interface Row extends Api {
  /** Unknown until the usage has loaded. */
  calls?: number;
  errors?: number;
}

const COLUMNS: Column<Row>[] = [
  { header: 'Name', cell: (api) => api.name, sortBy: (api) => api.name },
  { header: 'Base path', cell: (api) => <span className="mono">{api.basePath}</span>, sortBy: (api) => api.basePath },
  {
    header: 'Operations',
    cell: (api) => formatCount(api.operations.length),
    width: 110,
    align: 'end',
    secondary: true,
  },
  {
    header: 'Calls, 24 h',
    cell: (api) => formatCount(api.calls),
    sortBy: (api) => api.calls ?? 0,
    width: 120,
    align: 'end',
  },
  {
    header: '5xx, 24 h',
    cell: ({ errors }) => <span className={errors ? 'toned tone-danger' : undefined}>{formatCount(errors)}</span>,
    sortBy: (api) => api.errors ?? 0,
    width: 110,
    align: 'end',
    secondary: true,
  },
  {
    header: 'Updated',
    cell: (api) => <Time ms={api.updated} />,
    sortBy: (api) => api.updated,
    width: 120,
    align: 'end',
    secondary: true,
  },
];

export function ApiList() {
  const query = useApis();
  const usage = useApi<UsageReport>(apiPath('apiusage'), {
    query: { interval: 'hour', group: 'api' },
    refetchInterval: POLL_INTERVAL_MS,
    enabled: Boolean(query.data?.apis.length),
  });
  const [search, setSearch] = useQueryParam('q');
  const [isCreating, setCreating] = useState(false);
  const matches = matcher(search);

  const rowOf = (api: Api): Row => {
    const periods = usage.data?.rows.filter((row) => row.api === api.basePath);
    const calls = periods?.reduce((sum, row) => sum + row.calls, 0);
    return { ...api, calls, errors: periods?.reduce((sum, row) => sum + callsInClass(row, '5'), 0) };
  };

  return (
    <Page
      title="APIs"
      description="REST APIs that route to web actions, with keys, rate limits and usage."
      actions={
        <Button needs="deployer" variant="primary" icon="plus" onPress={() => setCreating(true)}>
          New API
        </Button>
      }
    >
      <Loaded query={query}>
        {({ apis }) => {
          const rows = apis.filter((api) => matches(`${api.name} ${api.basePath}`)).map(rowOf);
          return (
            <Card flush>
              {apis.length === 0 ? (
                <EmptyState
                  icon="api"
                  title="No APIs yet"
                  action={<Command>whisp api create /shop /items get ACTION</Command>}
                >
                  Give a web action a path and a method, here or from a terminal.
                </EmptyState>
              ) : (
                <>
                  <div className="toolbar">
                    <SearchField label="Search APIs" value={search} onChange={setSearch} />
                    <span className="hint push" role="status">
                      {plural(rows.length, 'API')}
                    </span>
                  </div>
                  <Table
                    label="APIs"
                    columns={COLUMNS}
                    rows={rows}
                    rowKey={(api) => api.basePath}
                    rowHref={(api) => apiLink(api.basePath)}
                    empty={<EmptyState title="No API matches">Search by name or base path.</EmptyState>}
                  />
                </>
              )}
            </Card>
          );
        }}
      </Loaded>
      {isCreating && <OperationDialog onClose={() => setCreating(false)} />}
    </Page>
  );
}
