/** The named keys of a namespace. Those of gateway APIs are in `apis/`. */
import { useState } from 'react';

import { REVOKES } from '../../api/dependents';
import { apiPath, request } from '../../api/http';
import { useApi } from '../../api/queries';
import { ROLES, useKeyId, type Role } from '../../api/role';
import {
  Badge,
  Button,
  Card,
  ConfirmDialog,
  Copyable,
  EmptyState,
  IconButton,
  Loaded,
  Notice,
  Page,
  Table,
  Time,
  toast,
  type Column,
} from '../../components';
import { MISSING } from '../../format';
import { NewKey, type CreatedKey } from './NewKey';

interface Key {
  name: string;
  role: Role;
  uuid: string;
  created: number;
  expires: number | null;
  lastUsed: number | null;
  /** Who got it through single sign-on. */
  person?: string;
}

const PERSON: Column<Key> = {
  header: 'Person',
  cell: ({ person }) => <span title={person}>{person ?? MISSING}</span>,
  sortBy: ({ person }) => person ?? '',
};

export function KeysSection() {
  const keys = useApi<Key[]>(apiPath('keys'));
  const ownId = useKeyId();
  const [isCreating, setCreating] = useState(false);
  const [revoking, setRevoking] = useState<Key>();
  // The secrets are kept only here, so they are gone once the user leaves the page.
  const [created, setCreated] = useState<CreatedKey[]>([]);
  const forget = (name: string) => setCreated(created.filter((key) => key.name !== name));

  const columns: Column<Key>[] = [
    {
      header: 'Name',
      narrowWidth: 100,
      cell: ({ name, uuid }) => (
        <span title={name}>
          {name} {uuid === ownId && <Badge tone="accent">yours</Badge>}
        </span>
      ),
      sortBy: ({ name }) => name,
    },
    ...(keys.data?.some((key) => key.person) ? [PERSON] : []),
    { header: 'Role', width: 110, narrowWidth: 90, cell: ({ role }) => role, sortBy: (key) => ROLES.indexOf(key.role) },
    { header: 'Created', width: 120, secondary: true, cell: (key) => <Time ms={key.created} /> },
    { header: 'Expires', width: 120, narrowWidth: 95, cell: ({ expires }) => <Expiry ms={expires} /> },
    {
      header: 'Last used',
      width: 120,
      secondary: true,
      cell: ({ lastUsed }) => <Time ms={lastUsed} />,
      sortBy: ({ lastUsed }) => lastUsed ?? 0,
    },
    {
      header: 'Commands',
      hideHeader: true,
      width: 64,
      align: 'end',
      cell: (key) => <IconButton icon="trash" label={`Revoke ${key.name}`} onPress={() => setRevoking(key)} />,
    },
  ];

  async function revoke({ name }: Key) {
    await request('DELETE', apiPath('keys', name));
    forget(name);
    toast(`Revoked key ${name}`);
  }

  const empty = <EmptyState icon="key" title="No named keys yet" />;
  return (
    <Page
      title="Keys"
      description="Give each person and program its own key, with the lowest role that it needs."
      actions={
        <Button needs="owner" variant="primary" icon="plus" onPress={() => setCreating(true)}>
          New key
        </Button>
      }
    >
      {created.map(({ name, key, warnings }) => (
        <Card key={name} title={`Key ${name}`} actions={<Button onPress={() => forget(name)}>Done</Button>}>
          <div className="stack">
            <Notice tone="warning">Copy the key now. It cannot be shown again.</Notice>
            <Copyable text={key} label="Copy key" />
            {warnings && <Notice>{warnings.join(' ')}</Notice>}
          </div>
        </Card>
      ))}
      <Loaded query={keys}>
        {(rows) => (
          <Card flush>
            <Table label="Keys" columns={columns} rows={rows} rowKey={(key) => key.uuid} empty={empty} />
            <p className="card-footer">
              Keys from <code>whisp user create</code> are owners and are not listed. Last use is up to 6 minutes
              behind.
            </p>
          </Card>
        )}
      </Loaded>
      {isCreating && <NewKey onCreated={(key) => setCreated([key, ...created])} onClose={() => setCreating(false)} />}
      {revoking && (
        <ConfirmDialog
          check={REVOKES}
          title={`Revoke key ${revoking.name}?`}
          submitLabel="Revoke key"
          onSubmit={() => revoke(revoking)}
          onClose={() => setRevoking(undefined)}
        >
          <p>Requests with this key get 401 at once. This cannot be undone.</p>
          {revoking.person && <p>It does not keep {revoking.person} from signing in again.</p>}
          {revoking.uuid === ownId && <Notice tone="warning">You are using this key, and will be signed out.</Notice>}
        </ConfirmDialog>
      )}
    </Page>
  );
}

function Expiry({ ms }: { ms: number | null }) {
  if (ms === null) return 'Never';
  return ms <= Date.now() ? <Badge tone="warning">Expired</Badge> : <Time ms={ms} />;
}
