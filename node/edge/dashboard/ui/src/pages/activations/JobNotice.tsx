import { useState } from 'react';

import { Button, LinkButton, Notice } from '../../components';
import { CancelDialog } from './ActiveList';
import { describeLookup, isUnfinished, pageOf, useLookup } from './lookup';

/** Says how far the job of the activation `id` has come, and leads to its outcome or cancels it. */
export function JobNotice({ id }: { id: string }) {
  const found = useLookup(id).data;
  const [isCancelling, setCancelling] = useState(false);
  if (!found?.state) return null;
  const hasLaterOutcome = found.state === 'ended' && found.attempts.at(-1)?.activationId !== id;
  const action = isUnfinished(found) ? (
    <Button needs="deployer" onPress={() => setCancelling(true)}>
      Cancel
    </Button>
  ) : (
    hasLaterOutcome && <LinkButton href={pageOf(found)}>Last attempt</LinkButton>
  );
  return (
    <>
      <Notice action={action}>{describeLookup(found)}</Notice>
      {isCancelling && (
        <CancelDialog
          active={{ activationId: found.id, name: found.name ?? found.id }}
          onClose={() => setCancelling(false)}
        />
      )}
    </>
  );
}
