/** Queued and running activations, and their cancellation. */
import { useState } from 'react';

import { noCheck } from '../../api/dependents';
import { apiPath, request } from '../../api/http';
import { useApi } from '../../api/queries';
import {
  Badge,
  Button,
  Card,
  ConfirmDialog,
  EmptyState,
  Loaded,
  Table,
  Time,
  toast,
  type Column,
  type Tone,
} from '../../components';
import { formatDateTime } from '../../format';
import { links } from '../../links';

/** The largest page that the API returns. */
export const LIMIT = 200;
export const POLL_INTERVAL_MS = 2000;

export interface ActiveActivation {
  activationId: string;
  name: string;
  state: 'queued' | 'backoff' | 'running';
  created: number;
  due?: number;
  /** The current step, or a later attempt. */
  current?: { activationId: string; name: string };
  /** The work with the same ordering key that is directly ahead. */
  waitsFor?: { activationId: string; key: string };
  /** Why it has no container yet. */
  waitReason?: string;
}

const STATES: Record<ActiveActivation['state'], { label: string; tone: Tone }> = {
  queued: { label: 'Queued', tone: 'neutral' },
  backoff: { label: 'In backoff', tone: 'warning' },
  running: { label: 'Running', tone: 'info' },
};

const COLUMNS: Column<ActiveActivation>[] = [
  { header: 'Name', narrowWidth: 70, cell: ({ name }) => name },
  {
    header: 'State',
    width: 130,
    narrowWidth: 104,
    cell: ({ state }) => (
      <Badge tone={STATES[state].tone} dot>
        {STATES[state].label}
      </Badge>
    ),
  },
  { header: 'Detail', secondary: true, cell: (active) => <span className="muted">{detailOf(active)}</span> },
  { header: 'Created', width: 150, narrowWidth: 84, cell: ({ created }) => <Time ms={created} /> },
  {
    header: 'ID',
    width: 110,
    secondary: true,
    cell: ({ activationId }) => <span className="mono muted">…{activationId.slice(-8)}</span>,
  },
];

export function ActiveList() {
  const query = useApi<ActiveActivation[]>(apiPath('active-activations'), {
    query: { limit: LIMIT },
    refetchInterval: POLL_INTERVAL_MS,
  });
  const [chosen, choose] = useState<ActiveActivation>();
  const cancelColumn: Column<ActiveActivation> = {
    header: 'Cancel',
    hideHeader: true,
    width: 110,
    narrowWidth: 90,
    align: 'end',
    cell: (active) => (
      <Button needs="deployer" variant="quiet" aria-label={`Cancel ${active.name}`} onPress={() => choose(active)}>
        Cancel
      </Button>
    ),
  };
  return (
    <Card flush>
      <Loaded query={query}>
        {(rows) => (
          <>
            <Table
              label="Active activations"
              columns={[...COLUMNS, cancelColumn]}
              rows={rows}
              rowKey={({ activationId }) => activationId}
              rowHref={({ activationId }) => links.activation(activationId)}
              empty={<EmptyState icon="activation" title="Nothing is queued or running" />}
            />
            {rows.length === LIMIT && <div className="card-footer">Only the oldest {LIMIT} are shown.</div>}
          </>
        )}
      </Loaded>
      {chosen && <CancelDialog active={chosen} onClose={() => choose(undefined)} />}
    </Card>
  );
}

interface CancelDialogProps {
  active: Pick<ActiveActivation, 'activationId' | 'name'>;
  onClose: () => void;
}

export function CancelDialog({ active, onClose }: CancelDialogProps) {
  return (
    <ConfirmDialog
      check={noCheck('The user chooses the very work that ends.')}
      title={`Cancel ${active.name}?`}
      submitLabel="Stop the activation"
      onSubmit={() => cancel(active.activationId)}
      onClose={onClose}
    >
      <p>A running action is stopped at once and is not retried. What it has already done is not undone.</p>
    </ConfirmDialog>
  );
}

export function detailOf({ name, current, due, waitsFor, waitReason }: ActiveActivation): string {
  if (waitsFor) return `Waiting for the key ${waitsFor.key}`;
  const step = current && current.name !== name ? `At ${current.name}` : undefined;
  const retry = due === undefined ? undefined : `Next attempt ${formatDateTime(due)}`;
  return [step, retry, waitReason].filter(Boolean).join(' · ');
}

async function cancel(id: string): Promise<void> {
  const { confirmed } = await request<{ confirmed: boolean }>('POST', apiPath('activations', id, 'cancel'));
  toast(confirmed ? 'Activation cancelled' : 'Cancellation requested');
}
