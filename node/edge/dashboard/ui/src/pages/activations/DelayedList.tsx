/** The calls that start later, and their cancellation. */
import { useState } from 'react';

import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import { Button, Card, Loaded, Table, Time, Timestamp, TIMESTAMP_WIDTHS, type Column } from '../../components';
import { links } from '../../links';
import { CancelDialog, LIMIT, POLL_INTERVAL_MS } from './ActiveList';

interface DelayedCall {
  activationId: string;
  name: string;
  created: number;
  due: number;
}

const COLUMNS: Column<DelayedCall>[] = [
  { header: 'Name', narrowWidth: 70, cell: ({ name }) => name },
  { header: 'Starts', ...TIMESTAMP_WIDTHS, cell: ({ due }) => <Timestamp ms={due} /> },
  { header: 'Created', width: 150, secondary: true, cell: ({ created }) => <Time ms={created} /> },
];

/** Shows nothing if the namespace has none. */
export function DelayedList() {
  const query = useApi<DelayedCall[]>(apiPath('delayed-calls'), {
    query: { limit: LIMIT },
    refetchInterval: POLL_INTERVAL_MS,
  });
  const [chosen, choose] = useState<DelayedCall>();
  const cancelColumn: Column<DelayedCall> = {
    header: 'Cancel',
    hideHeader: true,
    width: 110,
    narrowWidth: 90,
    align: 'end',
    cell: (call) => (
      <Button needs="deployer" variant="quiet" aria-label={`Cancel ${call.name}`} onPress={() => choose(call)}>
        Cancel
      </Button>
    ),
  };
  if (query.isPending || query.data?.length === 0) return null;
  return (
    <Card title="Delayed calls" flush>
      <Loaded query={query}>
        {(rows) => (
          <>
            <Table
              label="Delayed calls"
              columns={[...COLUMNS, cancelColumn]}
              rows={rows}
              rowKey={({ activationId }) => activationId}
              rowHref={({ activationId }) => links.activation(activationId)}
            />
            {rows.length === LIMIT && <div className="card-footer">Only the earliest {LIMIT} are shown.</div>}
          </>
        )}
      </Loaded>
      {chosen && <CancelDialog active={chosen} onClose={() => choose(undefined)} />}
    </Card>
  );
}
