import { useMemo, useState } from 'react';

import { Button, Card, EmptyState, Facts, IconButton, Loaded, Page, TextView, Time } from '../../components';
import { formatBytes, formatDateTime } from '../../format';
import { links } from '../../links';
import { useEntry, type Entry } from './api';
import { DeleteKey, SetKey } from './dialogs';
import { textOf } from './text';

/** A download has begun by then. */
const DOWNLOAD_URL_MS = 60_000;

export function KeyPage({ name }: { name: string }) {
  const query = useEntry(name);
  const entry = query.error ? undefined : query.data;
  // A reload must not replace the ETag under an open editor.
  const [editing, setEditing] = useState<Entry>();
  const [isDeleting, setDeleting] = useState(false);
  const actions = (
    <>
      <IconButton icon="refresh" label="Reload" onPress={() => query.refetch()} isPending={query.isFetching} />
      <Button needs="deployer" icon="edit" isDisabled={!entry} onPress={() => setEditing(entry)}>
        Edit
      </Button>
      <Button needs="deployer" icon="trash" isDisabled={!entry} onPress={() => setDeleting(true)}>
        Delete
      </Button>
    </>
  );
  const missing = (
    <EmptyState icon="state" title="No such key">
      It may have expired or been deleted.
    </EmptyState>
  );
  return (
    <Page title={name} parents={[{ label: 'State', href: links.state() }]} actions={actions}>
      <Loaded query={query} missing={missing}>
        {(loaded) => <Value name={name} entry={loaded} />}
      </Loaded>
      {editing && <SetKey existing={{ key: name, entry: editing }} onClose={() => setEditing(undefined)} />}
      {isDeleting && <DeleteKey name={name} onClose={() => setDeleting(false)} />}
    </Page>
  );
}

function Value({ name, entry: { bytes, etag, expiresMs, skewMs } }: { name: string; entry: Entry }) {
  const text = useMemo(() => textOf(bytes), [bytes]);
  const expiry = expiresMs && (
    <>
      {formatDateTime(expiresMs)} (<Time ms={expiresMs - skewMs} />)
    </>
  );
  return (
    <>
      <Card>
        <Facts
          items={[
            ['Size', formatBytes(bytes.length)],
            ['Expires', expiry ?? 'Never'],
            ['ETag', etag],
          ]}
        />
      </Card>
      <Card title="Value" flush actions={<Button onPress={() => download(name, bytes)}>Download</Button>}>
        {text ? (
          <TextView text={text} label="Value" />
        ) : (
          <EmptyState icon="state" title={text === undefined ? 'Binary data' : 'The value is empty'} />
        )}
      </Card>
    </>
  );
}

function download(name: string, bytes: Entry['bytes']): void {
  const link = document.createElement('a');
  // The URL has the dashboard's origin, so it must not have a type that a browser renders.
  link.href = URL.createObjectURL(new Blob([bytes], { type: 'application/octet-stream' }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), DOWNLOAD_URL_MS);
}
