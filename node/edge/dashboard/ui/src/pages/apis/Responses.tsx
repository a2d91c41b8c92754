import { useState } from 'react';

import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import {
  Badge,
  Card,
  CopyButton,
  EmptyState,
  Loaded,
  Switch,
  Table,
  Timestamp,
  TIMESTAMP_WIDTHS,
  type Column,
} from '../../components';
import { formatDuration, MISSING } from '../../format';
import { links } from '../../links';
import { useQueryParam } from '../../router';
import { useKeyNames, type Api } from './api';
import { CallFilters, Filter, useCallFilter } from './filters';

const LIMIT = 200;
const POLL_INTERVAL_MS = 2000;
const STATUSES = ['2xx', '3xx', '4xx', '5xx', '401', '404', '429'].map((value) => ({ value, label: value }));

interface LoggedResponse {
  time: number;
  key: string | null;
  request: string;
  requestId: string;
  status: number;
  latencyMs: number;
  activationId: string | null;
  error: string | null;
}

export function Responses({ api }: { api: Api }) {
  const [status] = useQueryParam('status');
  const [isLive, setLive] = useState(true);
  const filter = useCallFilter(api);
  const query = useApi<LoggedResponse[]>(apiPath('apilogs'), {
    query: { ...filter, status, limit: LIMIT },
    refetchInterval: isLive ? POLL_INTERVAL_MS : undefined,
    keepPrevious: true,
  });
  const keyName = useKeyNames(api);

  const columns: Column<LoggedResponse>[] = [
    { header: 'Time', cell: (row) => <Timestamp ms={row.time} />, ...TIMESTAMP_WIDTHS, narrowWidth: 106 },
    { header: 'Status', narrowWidth: 54, cell: (row) => <Status status={row.status} />, width: 76 },
    {
      header: 'Request',
      cell: ({ request }) => (
        <span className="mono" title={request}>
          {request}
        </span>
      ),
    },
    { header: 'Latency', cell: (row) => formatDuration(row.latencyMs), width: 90, align: 'end', secondary: true },
    { header: 'Key', cell: ({ key }) => (key ? keyName(key) : MISSING), width: 120, secondary: true },
    { header: 'Outcome', narrowWidth: 94, cell: (row) => <Outcome response={row} />, width: 230 },
    {
      header: 'Request ID',
      cell: ({ requestId }) => <CopyButton text={requestId} label={`Copy request ID ${requestId}`} />,
      width: 100,
      align: 'end',
      secondary: true,
    },
  ];
  const empty =
    status || filter.operation || filter.key ? (
      <EmptyState title="No response matches">Widen the filters.</EmptyState>
    ) : (
      <EmptyState icon="activation" title="No responses yet">
        Calls to <code>{api.url}</code> appear here within seconds.
      </EmptyState>
    );

  return (
    <Card flush>
      <div className="toolbar">
        <Filter name="status" label="Status" all="All statuses" options={STATUSES} />
        <CallFilters api={api} />
        <Switch label="Live" value={isLive} onChange={setLive} />
      </div>
      <Loaded query={query}>
        {(rows) => <Table label="Responses" columns={columns} rows={rows} rowKey={rowKeys(rows)} empty={empty} />}
      </Loaded>
      <p className="card-footer">
        Up to {LIMIT} responses, the newest first. The log keeps the last 100 successes and the last 100 errors of each
        day.
      </p>
    </Card>
  );
}

/** Callers can choose their request ID, so repeats are numbered. A stable key keeps the focus while rows are added. */
function rowKeys(rows: LoggedResponse[]): (row: LoggedResponse) => string {
  const [keys, counts] = [new Map<LoggedResponse, string>(), new Map<string, number>()];
  for (const row of rows) {
    const id = `${row.time} ${row.requestId}`;
    counts.set(id, (counts.get(id) ?? 0) + 1);
    keys.set(row, `${id} ${counts.get(id)}`);
  }
  return (row) => keys.get(row)!;
}

function Status({ status }: { status: number }) {
  return <Badge tone={status >= 500 ? 'danger' : status >= 400 ? 'warning' : 'success'}>{status}</Badge>;
}

function Outcome({ response: { activationId, error } }: { response: LoggedResponse }) {
  return (
    <span title={error ?? undefined}>
      {activationId && <a href={links.activation(activationId)}>Activation</a>} {error ?? (activationId ? '' : MISSING)}
    </span>
  );
}
