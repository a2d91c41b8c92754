import { useState } from 'react';

import { noCheck } from '../../api/dependents';
import { matcher } from '../../api/entities';
import { apiPath, request } from '../../api/http';
import { useApi } from '../../api/queries';
import {
  Button,
  Card,
  ConfirmDialog,
  EmptyState,
  Loaded,
  Notice,
  Page,
  SearchField,
  Table,
  Time,
  toast,
  type Column,
} from '../../components';
import { formatBytes, formatCount, plural } from '../../format';
import { links } from '../../links';
import { useQueryParam } from '../../router';
import type { DeadLetter } from './letter';

const PATH = apiPath('dead-letters');
const MAX_SHOWN = 1000;
const POLL_MS = 10_000;

interface Size {
  count: number;
  bytes: number;
  full: boolean;
}

const COLUMNS: Column<DeadLetter>[] = [
  { header: 'Action', cell: (letter) => letter.action, sortBy: (letter) => letter.action, narrowWidth: 110 },
  { header: 'Error', cell: (letter) => letter.error, narrowWidth: 110 },
  { header: 'Attempts', cell: (letter) => letter.attempts, width: 100, align: 'end', secondary: true },
  { header: 'Size', cell: (letter) => formatBytes(letter.size), width: 100, align: 'end', secondary: true },
  { header: 'Failed', cell: (letter) => <Time ms={letter.failed} />, sortBy: (letter) => letter.failed, width: 120 },
];

export function DeadLetterList() {
  const letters = useApi<DeadLetter[]>(PATH, { query: { limit: MAX_SHOWN }, refetchInterval: POLL_MS });
  const size = useApi<Size>(PATH, { query: { count: 'true' }, refetchInterval: POLL_MS }).data;
  const [search, setSearch] = useQueryParam('q');
  const [isPurging, setPurging] = useState(false);
  const matches = matcher(search);

  async function purge() {
    const { purged } = await request<{ purged: number }>('DELETE', PATH);
    toast(`Purged ${plural(purged, 'dead letter')}`);
  }

  return (
    <Page
      title="Dead letters"
      description="Failed background work stays here until it is redriven or purged. Without retries, it expires with the records."
      actions={
        <Button icon="trash" isDisabled={!letters.data?.length} onPress={() => setPurging(true)}>
          Purge all
        </Button>
      }
    >
      {size?.full && (
        <Notice tone="danger">
          The list is full for a function with retries. Its new work is refused, and its feeds pause, until its dead
          letters are redriven or purged.
        </Notice>
      )}
      <Loaded query={letters}>
        {(all) => (
          <Card flush>
            {all.length === 0 ? (
              <EmptyState icon="check" title="No dead letters">
                To retry an action, give it the annotation <code>retry</code>, such as{' '}
                <code>{'{"max": 2, "backoff": "1s"}'}</code>.
              </EmptyState>
            ) : (
              <>
                <div className="toolbar">
                  <SearchField label="Search dead letters" value={search} onChange={setSearch} />
                  <span className="hint push" role="status">
                    {size && describe(size)}
                  </span>
                </div>
                <Table
                  label="Dead letters"
                  columns={COLUMNS}
                  rows={all.filter((letter) => matches(searchedText(letter)))}
                  rowKey={(letter) => letter.activationId}
                  rowHref={(letter) => links.deadLetter(letter.activationId)}
                  empty={
                    <EmptyState title="No dead letter matches">
                      Search by action, error, ID or a payload of up to 8 KB.
                    </EmptyState>
                  }
                />
              </>
            )}
          </Card>
        )}
      </Loaded>
      {isPurging && (
        <ConfirmDialog
          check={noCheck('The user chooses the very payloads that are deleted.')}
          title="Purge all dead letters?"
          submitLabel="Purge all"
          onSubmit={purge}
          onClose={() => setPurging(false)}
        >
          <p>This includes those that the search hides. Their payloads are deleted and cannot be redriven.</p>
        </ConfirmDialog>
      )}
    </Page>
  );
}

function searchedText({ action, error, activationId, payload }: DeadLetter): string {
  return `${action} ${error} ${activationId} ${JSON.stringify(payload ?? '')}`;
}

function describe({ count, bytes }: Size): string {
  const shown = count > MAX_SHOWN ? ` · showing the oldest ${formatCount(MAX_SHOWN)}` : '';
  return `${plural(count, 'dead letter')} · ${formatBytes(bytes)}${shown}`;
}
