import { useState } from 'react';

import { CREATES, noCheck, REVOKES } from '../../api/dependents';
import { apiPath, request } from '../../api/http';
import { useApi } from '../../api/queries';
import {
  Badge,
  Button,
  Card,
  Command,
  ConfirmDialog,
  Copyable,
  EmptyState,
  Facts,
  FormDialog,
  Loaded,
  Notice,
  Table,
  TextField,
  Time,
  toast,
  type Column,
} from '../../components';
import { MISSING } from '../../format';
import { apiLink, manage, readSwagger, useKeys, useSwagger, type Api, type ApiKey } from './api';
import { exampleCall } from './policies';

const MAX_NAME_LENGTH = 128;

type IssuedKey = ApiKey & { key: string };

export function Keys({ api }: { api: Api }) {
  const keys = useKeys(api);
  const [dialog, setDialog] = useState<'issue' | 'require'>();
  const [revoking, setRevoking] = useState<ApiKey>();
  // The secret is kept only here, so it is gone once the user leaves the tab.
  const [issued, setIssued] = useState<IssuedKey>();
  const close = () => setDialog(undefined);

  const columns: Column<ApiKey>[] = [
    { header: 'Name', cell: (key) => key.name || MISSING },
    { header: 'ID', narrowWidth: 140, cell: (key) => <span className="mono">{key.id}</span>, width: 170 },
    {
      header: 'Issued by',
      cell: (key) => (
        <>
          {key.namespace} {!key.enabled && <Badge tone="warning">No longer shared</Badge>}
        </>
      ),
      secondary: true,
    },
    { header: 'Created', cell: (key) => <Time ms={key.created} />, width: 120, secondary: true },
    {
      header: 'Calls',
      cell: (key) => <a href={apiLink(api.basePath, { tab: 'usage', key: key.id })}>Usage</a>,
      width: 80,
      secondary: true,
    },
    {
      header: 'Commands',
      hideHeader: true,
      width: 110,
      align: 'end',
      cell: (key) => (
        <Button
          needs="deployer"
          variant="quiet"
          aria-label={`Revoke ${key.name || key.id}`}
          onPress={() => setRevoking(key)}
        >
          Revoke
        </Button>
      ),
    },
  ];

  async function revoke(key: ApiKey) {
    await request('DELETE', apiPath('apikeys', key.id), { query: { api: api.basePath } });
    if (issued?.id === key.id) setIssued(undefined);
    toast(`Revoked key ${key.name || key.id}`);
  }

  return (
    <>
      {issued && <Secret api={api} issued={issued} onDone={() => setIssued(undefined)} />}
      <Card
        title="Keys"
        flush
        actions={
          <Button
            needs="deployer"
            variant="primary"
            icon="key"
            onPress={() => setDialog(api.usesKeys ? 'issue' : 'require')}
          >
            {api.usesKeys ? 'Issue key' : 'Require keys'}
          </Button>
        }
      >
        {!api.usesKeys && (
          <EmptyState icon="key" title="This API does not check keys">
            Require keys to decide who may call it and to see the usage of each caller.
          </EmptyState>
        )}
        <Loaded query={keys}>
          {(rows) =>
            (api.usesKeys || rows.length > 0) && (
              <Table
                label="Keys"
                columns={columns}
                rows={rows}
                rowKey={(key) => key.id}
                empty={
                  <EmptyState icon="key" title="No keys yet">
                    Operations that need a key refuse every call until you issue one.
                  </EmptyState>
                }
              />
            )
          }
        </Loaded>
        {api.usesKeys && <Sharing api={api} />}
      </Card>
      {dialog === 'issue' && <IssueDialog api={api} onIssued={setIssued} onClose={close} />}
      {dialog === 'require' && <RequireDialog api={api} onClose={close} />}
      {revoking && (
        <ConfirmDialog
          check={REVOKES}
          title={`Revoke key ${revoking.name || revoking.id}?`}
          submitLabel="Revoke key"
          onSubmit={() => revoke(revoking)}
          onClose={() => setRevoking(undefined)}
        >
          <p>Calls with this key get 401 at once. This cannot be undone.</p>
        </ConfirmDialog>
      )}
    </>
  );
}

function Secret({ api, issued, onDone }: { api: Api; issued: IssuedKey; onDone: () => void }) {
  const swagger = useSwagger(api).data;
  const example = swagger && exampleCall(swagger, api, issued);
  return (
    <Card title="New key" actions={<Button onPress={onDone}>Done</Button>}>
      <div className="stack">
        <Notice tone="warning">Copy the key now. Only its hash is stored, so it cannot be shown again.</Notice>
        <Facts
          items={[
            ['Key', <Copyable key="key" text={issued.key} label="Copy key" />],
            ['ID', <code key="id">{issued.id}</code>],
          ]}
        />
        {example && <Command>{example}</Command>}
      </div>
    </Card>
  );
}

function IssueDialog({
  api,
  onIssued,
  onClose,
}: {
  api: Api;
  onIssued: (key: IssuedKey) => void;
  onClose: () => void;
}) {
  const [name, setName] = useState('');
  const issue = async () =>
    onIssued(await request('POST', apiPath('apikeys'), { query: { api: api.basePath }, body: { name: name.trim() } }));
  return (
    <FormDialog
      check={CREATES}
      title={`New key for ${api.basePath}`}
      submitLabel="Issue key"
      onSubmit={issue}
      onClose={onClose}
    >
      <TextField
        label="Name (optional)"
        description="Who will use it. Usage and responses show this name."
        maxLength={MAX_NAME_LENGTH}
        value={name}
        onChange={setName}
        autoFocus
      />
    </FormDialog>
  );
}

function RequireDialog({ api, onClose }: { api: Api; onClose: () => void }) {
  async function requireKeys() {
    const swagger = await readSwagger(api.basePath);
    if (Object.keys(swagger.securityDefinitions ?? {}).length > 0) {
      throw new Error('This API already has a security policy. To add keys to it, edit its Swagger document.');
    }
    const policy = {
      securityDefinitions: { key: { type: 'apiKey', in: 'header', name: 'x-api-key' } },
      security: [{ key: [] }],
    };
    await manage('POST', 'createApi', { body: { apidoc: { namespace: '_', swagger: { ...swagger, ...policy } } } });
    toast(`${api.basePath} now requires a key`);
  }
  return (
    <ConfirmDialog
      check={noCheck('It only adds a policy, and refuses to replace one.')}
      title={`Require keys for ${api.basePath}?`}
      submitLabel="Require keys"
      onSubmit={requireKeys}
      onClose={onClose}
    >
      <p>
        Calls without a valid <code>x-api-key</code> header get 401 at once. From then on, a document that only omits
        this policy is refused.
      </p>
      <p>The own URLs of its web actions and the host names of its apps close too.</p>
    </ConfirmDialog>
  );
}

function Sharing({ api }: { api: Api }) {
  const { data } = useApi<{ sharing: string; namespaces?: string[] }>(apiPath('apisharing'), {
    query: { api: api.basePath },
  });
  if (!data || data.sharing === 'private') return null;
  const others = data.sharing === 'public' ? 'every namespace' : data.namespaces?.join(', ');
  return others ? <p className="card-footer">This API is shared: {others} can issue keys too.</p> : null;
}
