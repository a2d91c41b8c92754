import { useState } from 'react';

import { noCheck } from '../../api/dependents';
import { apiPath, request } from '../../api/http';
import { useApi, useWrite } from '../../api/queries';
import {
  Button,
  Card,
  ConfirmDialog,
  Copyable,
  EmptyState,
  Facts,
  JsonView,
  LinkButton,
  Loaded,
  Notice,
  Page,
  toast,
} from '../../components';
import { formatBytes, formatDateTime } from '../../format';
import { links } from '../../links';
import { href, navigate } from '../../router';
import { idLink, type DeadLetter } from './letter';

const LIST = href(['dead-letters']);

export function DeadLetterPage({ id }: { id: string }) {
  const path = apiPath('dead-letters', id);
  const query = useApi<DeadLetter>(path);
  const [isPurging, setPurging] = useState(false);
  const redrive = useWrite(async () => {
    const { activationId } = await request<{ activationId: string }>('POST', `${path}/redrive`);
    toast('Redriven');
    navigate(links.activation(activationId));
  });
  const missing = (
    <Card>
      <EmptyState title="No such dead letter" action={<LinkButton href={LIST}>All dead letters</LinkButton>}>
        It may have expired, or have been redriven or purged.
      </EmptyState>
    </Card>
  );

  async function purge() {
    await request('DELETE', path);
    toast('Purged 1 dead letter');
    navigate(LIST);
  }

  return (
    <Page
      title={query.data?.action ?? 'Dead letter'}
      parents={[{ label: 'Dead letters', href: LIST }]}
      description={<Copyable text={id} label="Copy ID" />}
      actions={
        query.isSuccess && (
          <>
            <Button icon="trash" onPress={() => setPurging(true)}>
              Purge
            </Button>
            <Button variant="primary" icon="play" isPending={redrive.isPending} onPress={() => redrive.mutate()}>
              Redrive
            </Button>
          </>
        )
      }
    >
      {redrive.error && <Notice tone="danger">{redrive.error.message}</Notice>}
      <Loaded query={query} missing={missing}>
        {(letter) => <Details letter={letter} />}
      </Loaded>
      {isPurging && (
        <ConfirmDialog
          check={noCheck('The user chooses the very payload that is deleted.')}
          title="Purge this dead letter?"
          submitLabel="Purge"
          onSubmit={purge}
          onClose={() => setPurging(false)}
        >
          <p>Its payload is deleted and cannot be redriven.</p>
        </ConfirmDialog>
      )}
    </Page>
  );
}

function Details({ letter }: { letter: DeadLetter }) {
  return (
    <>
      <Card title="Failure">
        <Facts
          items={[
            ['Error', letter.error],
            ['Status', letter.status],
            ['Failed', formatDateTime(letter.failed)],
            ['Attempts', letter.attempts],
            ['First attempt', idLink(letter.activationId)],
            ['Last attempt', idLink(letter.lastAttempt)],
            ['Step of', idLink(letter.cause)],
            ['Trigger fire', idLink(letter.fire)],
            ['Redrive of', idLink(letter.redriveOf)],
            ['Size', formatBytes(letter.size)],
          ]}
        />
      </Card>
      {letter.payloadOmitted ? (
        <Notice>The payload cannot be read.</Notice>
      ) : (
        <Card title="Payload" flush>
          <JsonView label="Payload" value={letter.payload} />
        </Card>
      )}
    </>
  );
}
