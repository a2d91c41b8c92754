/** Firing a trigger by hand, and the records of its fires. */
import { useState } from 'react';
import { Form } from 'react-aria-components/Form';

import { apiPath, request } from '../../api/http';
import { useApi, useWrite } from '../../api/queries';
import { useRefusal } from '../../api/role';
import type { Activation } from '../../api/types';
import { Button, Card, EmptyState, JsonField, LinkButton, Loaded, Notice, Table, type Column } from '../../components';
import { formatDateTime } from '../../format';
import { links } from '../../links';
import { FireOutcome } from '../activations/RuleOutcomes';
import { POLL_INTERVAL_MS } from './feeds';

const RECENT_FIRES = 5;
const PREVIEW_LENGTH = 200;

export function FireCard({ trigger }: { trigger: string }) {
  const [payload, setPayload] = useState('');
  // Without an active rule the response is empty.
  const fire = useWrite(() =>
    request<{ activationId: string } | null>('POST', apiPath('triggers', trigger), { body: payload.trim() || '{}' }),
  );
  const refusal = useRefusal('invoker');
  if (refusal)
    return (
      <Card title="Fire by hand">
        <p className="muted">{refusal}</p>
      </Card>
    );
  return (
    <Card title="Fire by hand">
      <Form
        className="stack"
        onSubmit={(event) => {
          event.preventDefault();
          if (!fire.isPending) fire.mutate();
        }}
      >
        <JsonField label="Payload" rows={5} value={payload} onChange={setPayload} />
        <div className="row">
          <Button type="submit" variant="primary" icon="play" isPending={fire.isPending}>
            Fire
          </Button>
        </div>
        {fire.error && <Notice tone="danger">{fire.error.message}</Notice>}
        {fire.data === null && <Notice tone="warning">Nothing ran, because the trigger has no active rule.</Notice>}
        {fire.data && (
          <Notice tone="success">
            Fired. <a href={links.activation(fire.data.activationId)}>See what it started</a>
          </Notice>
        )}
      </Form>
    </Card>
  );
}

const COLUMNS: Column<Activation>[] = [
  { header: 'Time', cell: (fire) => formatDateTime(fire.start), width: 230 },
  { header: 'Outcome', cell: (fire) => <FireOutcome record={fire} />, width: 130 },
  {
    header: 'Payload',
    cell: ({ response }) => <span className="mono muted">{preview(response.result)}</span>,
    secondary: true,
  },
];

export function RecentFires({ trigger }: { trigger: string }) {
  const refusal = useRefusal('invoker');
  const query = useApi<Activation[]>(apiPath('activations'), {
    // The summary of a trigger's record does not say whether it failed.
    query: { name: trigger, limit: RECENT_FIRES, docs: true },
    refetchInterval: POLL_INTERVAL_MS,
  });
  return (
    <Card
      title="Recent fires"
      flush
      actions={<LinkButton href={links.activations({ name: trigger })}>All fires</LinkButton>}
    >
      <Loaded query={query}>
        {(fires) => (
          <Table
            label="Recent fires"
            columns={COLUMNS.filter(({ header }) => !refusal || header !== 'Payload')}
            rows={fires}
            rowKey={(fire) => fire.activationId}
            rowHref={(fire) => links.activation(fire.activationId)}
            empty={
              <EmptyState icon="activation" title="No fires yet">
                A fire is recorded if the trigger has an active rule.
              </EmptyState>
            }
          />
        )}
      </Loaded>
    </Card>
  );
}

/** A webhook's headers would fill the cell, so they are left out. */
function preview(payload: unknown): string {
  return JSON.stringify({ ...(payload as object), __ow_headers: undefined }).slice(0, PREVIEW_LENGTH);
}
