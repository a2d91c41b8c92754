/** The ordering keys with the oldest work, and what each waits for. */
import { useState } from 'react';

import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import { Badge, Button, Card, EmptyState, Loaded, Notice, Table, Time, type Column } from '../../components';
import { formatNumber, formatTime } from '../../format';
import { links } from '../../links';
import { CancelDialog, LIMIT, POLL_INTERVAL_MS, detailOf, type ActiveActivation } from './ActiveList';

interface OrderingKey {
  action: string;
  key: string;
  count: number;
  limit: number;
  since: number;
  attempt: number;
  node?: string;
  head: ActiveActivation;
}

const COLUMNS: Column<OrderingKey>[] = [
  { header: 'Key', width: 200, narrowWidth: 110, cell: ({ key }) => <span title={key}>{key}</span> },
  { header: 'Action', width: 130, secondary: true, cell: ({ action, head }) => <span title={action}>{head.name}</span> },
  {
    header: 'Unfinished',
    width: 130,
    secondary: true,
    cell: (row) => (
      <Badge tone={isFull(row) ? 'danger' : 'neutral'}>
        {formatNumber(row.count)} of {formatNumber(row.limit)}
      </Badge>
    ),
  },
  { header: 'Oldest', width: 110, secondary: true, cell: ({ since }) => <Time ms={since} /> },
  { header: 'State', narrowWidth: 100, cell: (row) => <span title={stateOf(row)}>{stateOf(row)}</span> },
  {
    header: 'Waits for',
    width: 110,
    secondary: true,
    cell: ({ head }) => <span className="mono muted">…{head.activationId.slice(-8)}</span>,
  },
];

export function OrderingKeyList() {
  const query = useApi<OrderingKey[]>(apiPath('ordering-keys'), {
    query: { limit: LIMIT },
    refetchInterval: POLL_INTERVAL_MS,
  });
  const [chosen, choose] = useState<ActiveActivation>();
  const cancelColumn: Column<OrderingKey> = {
    header: 'Cancel',
    hideHeader: true,
    width: 110,
    narrowWidth: 90,
    align: 'end',
    cell: ({ key, head }) => (
      <Button
        needs="deployer"
        variant="quiet"
        aria-label={`Cancel the oldest work of ${key}`}
        onPress={() => choose(head)}
      >
        Cancel
      </Button>
    ),
  };
  return (
    <>
      {query.data?.some(isFull) && (
        <Notice tone="warning">A key is at its limit. Its next event pauses its feed, and calls with it get 429.</Notice>
      )}
      <Card flush>
        <Loaded query={query}>
          {(rows) => (
            <>
              <Table
                label="Ordering keys"
                columns={[...COLUMNS, cancelColumn]}
                rows={rows}
                rowKey={({ action, key }) => `${action}:${key}`}
                rowHref={({ head }) => links.activation(head.activationId)}
                empty={<EmptyState icon="activation" title="No ordering key has unfinished work" />}
              />
              {rows.length === LIMIT && <div className="card-footer">Only the oldest {LIMIT} are shown.</div>}
            </>
          )}
        </Loaded>
      </Card>
      {chosen && <CancelDialog active={chosen} onClose={() => choose(undefined)} />}
    </>
  );
}

function isFull({ count, limit }: OrderingKey): boolean {
  return count >= limit;
}

function stateOf({ head, node, attempt }: OrderingKey): string {
  const running = node && `Running on ${node}`;
  const queued = head.state === 'queued' && !head.waitsFor && !head.waitReason && 'Waiting for a container';
  const failed = attempt > 1 && `Attempt ${attempt - 1} failed`;
  const retry = head.due !== undefined && `Next at ${formatTime(head.due)}`;
  return [running, queued, failed, retry, detailOf({ ...head, due: undefined })].filter(Boolean).join(' · ');
}
