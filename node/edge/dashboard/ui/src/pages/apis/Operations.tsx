import { useState } from 'react';

import { noCheck } from '../../api/dependents';
import { nameWithin } from '../../api/entities';
import { useRefusal } from '../../api/role';
import { useNamespace } from '../../api/session';
import {
  Badge,
  Button,
  Card,
  ConfirmDialog,
  CopyButton,
  EmptyState,
  Facts,
  IconButton,
  Loaded,
  Table,
  Time,
  toast,
  type Column,
} from '../../components';
import { MISSING } from '../../format';
import { EntityLink } from '../references';
import { manage, operationUrl, splitOperation, useSwagger, type Api, type Operation } from './api';
import { OperationDialog } from './OperationDialog';
import { OwnUrls } from './OwnUrls';
import { apiLimits, describeCredential, isPublic, policyOf, type Credential, type Policy } from './policies';

type Row = Operation & Policy;

export function Operations({ api, domains }: { api: Api; domains: string[] }) {
  const query = useSwagger(api);
  const refusal = useRefusal('deployer');
  const [isAdding, setAdding] = useState(false);
  const [deleting, setDeleting] = useState<string>();

  const routeColumns: Column<Operation>[] = [
    {
      header: 'Operation',
      cell: (row) => (
        <span className="mono" title={operationUrl(api, row)}>
          {row.operation}
        </span>
      ),
    },
    { header: 'Action', secondary: true, cell: (row) => <Target action={row.action} /> },
  ];
  const columns: Column<Row>[] = [
    ...routeColumns,
    { header: 'Response', cell: (row) => row.responseType ?? MISSING, width: 100, secondary: true },
    { header: 'Access', narrowWidth: 110, cell: (row) => <Access alternatives={row.alternatives} />, width: 150 },
    {
      header: 'Own rate limit',
      cell: ({ limits }) => <span title={limits.join('\n')}>{limits.join(', ') || MISSING}</span>,
      secondary: true,
    },
    {
      header: 'Commands',
      narrowWidth: 80,
      hideHeader: true,
      width: 100,
      align: 'end',
      cell: (row) => (
        <>
          <CopyButton text={operationUrl(api, row)} label={`Copy the URL of ${row.operation}`} />
          {/* An API without keys or policies would end with its last operation. */}
          {api.operations.length > 1 && (
            <IconButton icon="trash" label={`Delete ${row.operation}`} onPress={() => setDeleting(row.operation)} />
          )}
        </>
      ),
    },
  ];

  async function remove(operation: string) {
    const { method, path } = splitOperation(operation);
    await manage('DELETE', 'deleteApi', { query: { basepath: api.basePath, relpath: path, operation: method } });
    toast(`Deleted ${operation}`);
  }

  if (refusal) {
    return (
      <Card title="Operations" flush>
        <Table label="Operations" columns={routeColumns} rows={api.operations} rowKey={(row) => row.operation} />
        <p className="card-footer">You cannot read the policies. {refusal}</p>
      </Card>
    );
  }
  return (
    <>
      <Loaded query={query}>
        {(swagger) => {
          const rows = api.operations.map((operation) => ({ ...operation, ...policyOf(swagger, operation.operation) }));
          const credentials = new Set(rows.flatMap((row) => row.alternatives.flat().map(describeCredential)));
          return (
            <>
              <Card
                title="Operations"
                flush
                actions={
                  <Button icon="plus" onPress={() => setAdding(true)}>
                    Add operation
                  </Button>
                }
              >
                <Table
                  label="Operations"
                  columns={columns}
                  rows={rows}
                  rowKey={(row) => row.operation}
                  empty={<EmptyState icon="api" title="No operations" />}
                />
              </Card>
              <Card title="Policies and URLs">
                <Facts
                  items={[
                    ['Credentials', lines([...credentials], 'None: anyone can call this API.')],
                    ['Rate limit', lines(apiLimits(swagger, api), 'None for the API as a whole.')],
                    ['Base URL', lines([api.url])],
                    ['Also served at', domains.length > 0 && lines(domains.map((domain) => domain + api.basePath))],
                    ['Updated', <Time key="updated" ms={api.updated} />],
                  ]}
                />
              </Card>
              <OwnUrls api={api} operations={rows} />
            </>
          );
        }}
      </Loaded>
      {isAdding && <OperationDialog basePath={api.basePath} onClose={() => setAdding(false)} />}
      {deleting && (
        <ConfirmDialog
          check={noCheck('No work waits on an operation, and the node keeps its policies.')}
          title={`Delete ${deleting}?`}
          submitLabel="Delete operation"
          onSubmit={() => remove(deleting)}
          onClose={() => setDeleting(undefined)}
        >
          <p>Calls then go to a shorter path that matches, or get 404. The action remains.</p>
        </ConfirmDialog>
      )}
    </>
  );
}

function lines(texts: string[], empty?: string) {
  return texts.length ? texts.map((text, index) => <div key={index}>{text}</div>) : empty;
}

function Target({ action }: { action: string | null }) {
  const name = nameWithin(useNamespace(), action ?? '');
  return name ? <EntityLink kind="action" name={name} /> : (action ?? MISSING);
}

function Access({ alternatives }: { alternatives: Credential[][] }) {
  if (isPublic({ alternatives })) return <Badge>Public</Badge>;
  const types = alternatives.map((credentials) =>
    [...new Set(credentials.map(({ type }) => (type === 'key' ? 'Key' : 'Token')))].join(' and '),
  );
  const details = alternatives.map((credentials) => credentials.map(describeCredential).join(' and '));
  return (
    <span title={details.join('\nor ')}>
      <Badge tone="accent">{[...new Set(types)].join(' or ')}</Badge>
    </span>
  );
}
