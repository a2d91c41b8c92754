import { useMutation } from '@tanstack/react-query';
import { useRef, useState } from 'react';
import { Form } from 'react-aria-components/Form';

import { ApiError, apiPath, request } from '../../api/http';
import { useRefusal } from '../../api/role';
import { session } from '../../api/session';
import type { Activation } from '../../api/types';
import { Badge, Button, Card, JsonField, JsonView, Loading, Notice } from '../../components';
import { formatDuration } from '../../format';
import { links } from '../../links';
import { useActivation } from '../activations/ActivationPage';
import { Logs } from '../activations/Logs';
import { hasSteps, StatusBadge, timeAnnotation } from '../activations/record';
import { useDraft } from './drafts';

interface Invocation {
  id: string;
  /** The record without logs, the result alone if it is an array, or only the ID if the action is still running. */
  body: Activation | unknown[] | { activationId: string };
}

/** The last parameters for each action. They may hold secrets, so they stay in memory and end with the session. */
const lastParameters = new Map<string, string>();
session.subscribe(() => lastParameters.clear());

export function Invoke({ name }: { name: string }) {
  const [parameters, setParameters] = useState(lastParameters.get(name) ?? '');
  const [draft] = useDraft(name);
  const refusal = useRefusal('invoker');
  const form = useRef<HTMLFormElement>(null);
  const invocation = useMutation({ mutationFn: () => invoke(name, parameters) });
  if (refusal)
    return (
      <Card title="Invoke">
        <p className="muted">{refusal}</p>
      </Card>
    );
  return (
    <div className="stack">
      <Card title="Invoke">
        <Form
          ref={form}
          className="stack"
          onSubmit={(event) => {
            event.preventDefault();
            if (!invocation.isPending) invocation.mutate();
          }}
        >
          <JsonField
            label="Parameters"
            rows={4}
            value={parameters}
            onChange={(text) => {
              setParameters(text);
              lastParameters.set(name, text);
            }}
            onKeyDown={(event) => {
              if (event.key === 'Enter' && (event.ctrlKey || event.metaKey)) form.current?.requestSubmit();
            }}
          />
          <div className="row between">
            <span className="hint">
              {draft ? (
                'Runs the saved code, not your changes.'
              ) : (
                <>
                  <kbd>Ctrl</kbd> <kbd>Enter</kbd> invokes
                </>
              )}
            </span>
            <Button type="submit" variant="primary" icon="play" isPending={invocation.isPending}>
              Invoke
            </Button>
          </div>
        </Form>
      </Card>
      {invocation.error && <Notice tone="danger">{invocation.error.message}</Notice>}
      {invocation.data && <Outcome {...invocation.data} />}
    </div>
  );
}

async function invoke(name: string, parameters: string): Promise<Invocation> {
  let id = '';
  const onHeaders = (headers: Headers) => (id = headers.get('x-openwhisk-activation-id') ?? '');
  const options = { query: { blocking: true }, body: parameters.trim() || '{}', onHeaders };
  const body = await request<Invocation['body']>('POST', apiPath('actions', name), options).catch((error: unknown) => {
    // A failed activation has an error status, but its record is the answer.
    if (id && error instanceof ApiError && error.body) return error.body as Activation;
    throw error;
  });
  return { id, body };
}

function Outcome({ id, body }: Invocation) {
  // Logs are collected after the response, so they come from the stored record.
  const stored = useActivation(id).data;
  const record = stored ?? ('response' in body ? body : undefined);
  const result = record ? record.response.result : Array.isArray(body) ? body : undefined;
  return (
    <Card
      title="Result"
      flush
      actions={<a href={links.activation(id)}>{record && hasSteps(record) ? 'View steps' : 'View activation'}</a>}
    >
      <div className="toolbar" role="status">
        {record && <StatusBadge record={record} />}
        {record && timeAnnotation(record, 'initTime') !== undefined && <Badge tone="info">cold</Badge>}
        <span className="hint">{formatDuration(record?.duration)}</span>
      </div>
      {record || result ? <JsonView label="Result" value={result} /> : <Loading>Still running…</Loading>}
      <div className="divided">
        {!stored && <p className="card-note">Logs appear here once the record is stored.</p>}
        {stored && !hasSteps(stored) && <Logs lines={stored.logs} />}
      </div>
    </Card>
  );
}
