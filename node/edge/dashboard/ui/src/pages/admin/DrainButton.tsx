import { useState } from 'react';

import { noCheck } from '../../api/dependents';
import { request } from '../../api/http';
import { Button, ConfirmDialog, FormDialog, Notice, toast } from '../../components';
import { takesWork } from './overview';
import type { Member, Overview } from './types';

/** Drains or undrains `node`, after a confirmation. */
export function DrainButton({ overview, node }: { overview: Overview; node: Member }) {
  // Fixed when the dialog opens, so that a change made elsewhere cannot reverse what the user confirms.
  const [pending, setPending] = useState<'Drain' | 'Undrain'>();
  const operation = node.state === 'draining' ? 'Undrain' : 'Drain';
  const isLast = !overview.nodes.some((other) => other.id !== node.id && takesWork(other));
  const dialog = {
    title: `${pending} ${node.name}?`,
    submitLabel: `${pending} node`,
    onClose: () => setPending(undefined),
    async onSubmit() {
      await request('POST', '/_admin/v1/nodes/drain', { body: { node: String(node.id), on: pending === 'Drain' } });
      toast(pending === 'Drain' ? `${node.name} takes no new work` : `${node.name} takes work again`);
    },
  };
  return (
    <>
      <Button
        aria-label={`${operation} ${node.name}`}
        isDisabled={node.state === 'silent'}
        onPress={() => setPending(operation)}
      >
        {operation}
      </Button>
      {pending === 'Drain' && (
        <ConfirmDialog {...dialog} check={noCheck('A drained node finishes its work.')}>
          <p>
            Node {node.id} {node.address && `at ${node.address}`} finishes its running activations, takes no new work
            and hands over the Raft groups that it leads. It stays drained after a restart.
          </p>
          {isLast && <Notice tone="warning">No other node takes work.</Notice>}
        </ConfirmDialog>
      )}
      {pending === 'Undrain' && (
        <FormDialog {...dialog} check={noCheck('It only lets a node take work again.')}>
          <p>The node will run activations and lead Raft groups again.</p>
        </FormDialog>
      )}
    </>
  );
}
