/** The host names of an app. */
import { useState } from 'react';

import { noCheck, type Check } from '../../api/dependents';
import { apiPath, request } from '../../api/http';
import {
  Button,
  Card,
  ConfirmDialog,
  FormDialog,
  IconButton,
  Notice,
  Table,
  TextField,
  toast,
  type Column,
} from '../../components';
import { ClosedBy } from '../apis/ClosedBy';
import type { App, BoundHost, Host } from './api';

export function HostLink({ url }: { url: string }) {
  return (
    <a className="mono truncate" href={url} target="_blank" rel="noreferrer">
      {url}
    </a>
  );
}

export function Hosts({ app }: { app: App }) {
  const [isAdding, setAdding] = useState(false);
  const [warnings, setWarnings] = useState<string[]>([]);
  const add = (
    <Button needs="deployer" icon="plus" onPress={() => setAdding(true)}>
      Add host
    </Button>
  );
  return (
    <Card title="Hosts" flush actions={add}>
      {warnings.length > 0 && (
        <Notice tone="warning" action={<Button onPress={() => setWarnings([])}>Dismiss</Button>}>
          {warnings.join(' ')}
        </Notice>
      )}
      {app.hosts.length > 0 ? (
        <HostTable label="Hosts" hosts={app.hosts.map((host) => ({ ...host, closedBy: app.closedBy }))} />
      ) : (
        <p className="card-note">The app has no URL until you add a host.</p>
      )}
      {isAdding && <AddHost name={app.name} onAdded={setWarnings} onClose={() => setAdding(false)} />}
    </Card>
  );
}

export function HostTable({ label, hosts }: { label: string; hosts: Host[] }) {
  const [chosen, choose] = useState<Host>();
  const columns: Column<Host>[] = [
    { header: 'URL', cell: ({ url, closedBy }) => (closedBy ? <ClosedBy basePath={closedBy} /> : <HostLink url={url} />) },
    { header: 'Host', secondary: true, cell: ({ host }) => host },
    {
      header: 'Remove',
      hideHeader: true,
      width: 64,
      align: 'end',
      cell: (row) => (
        <IconButton needs="deployer" icon="trash" label={`Remove ${row.host}`} onPress={() => choose(row)} />
      ),
    },
  ];
  async function remove({ host }: Host) {
    await request('DELETE', apiPath('hosts', host));
    toast(`Removed ${host}`);
  }
  return (
    <>
      <Table label={label} columns={columns} rows={hosts} rowKey={({ host }) => host} />
      {chosen && (
        <ConfirmDialog
          check={noCheck('No work waits on a host, and the text names the URL that ends.')}
          title={`Remove ${chosen.host}?`}
          submitLabel="Remove host"
          onSubmit={() => remove(chosen)}
          onClose={() => choose(undefined)}
        >
          <p>
            {chosen.url} stops serving the app.
            {!chosen.host.includes('.') && ' Any namespace can then claim the name.'}
          </p>
        </ConfirmDialog>
      )}
    </>
  );
}

interface AddHostProps {
  name: string;
  onAdded: (warnings: string[]) => void;
  onClose: () => void;
}

/** Finds the other app that `host` serves. A label can also be written in full. */
function takesOver(host: string, app: string): Check {
  async function find(signal: AbortSignal) {
    const bound = await request<BoundHost[]>('GET', apiPath('hosts'), { signal });
    return bound
      .filter((other) => other.action !== app && [other.host, new URL(other.url).hostname].includes(host))
      .map(({ action }) => ({
        kind: 'host',
        name: host,
        reason: 'other-app',
        loss: true,
        text: `it serves ${action}, which would lose it`,
      }));
  }
  return { effect: 'replace', subject: ['host', host], find };
}

function AddHost({ name, onAdded, onClose }: AddHostProps) {
  const [text, setText] = useState('');
  const host = text.trim().toLowerCase();
  async function save() {
    const added = await request<{ warnings?: string[] }>('PUT', apiPath('hosts', host), { body: { action: name } });
    onAdded(added.warnings ?? []);
    toast(`Added ${host}`);
  }
  return (
    <FormDialog
      check={takesOver(host, name)}
      title="Add a host"
      submitLabel="Add"
      onSubmit={save}
      onClose={onClose}
    >
      <TextField
        label="Host"
        description="A label under the cluster's domain for apps, such as shop, or a domain granted to this namespace."
        autoFocus
        value={text}
        onChange={setText}
        validate={() => (/^[^\s/:]+$/.test(host) ? undefined : 'Enter a name without http://, a port or a path.')}
      />
    </FormDialog>
  );
}
