import { useQuery } from '@tanstack/react-query';
import { useState } from 'react';

import { useRefusal } from '../../api/role';
import { Badge, Button, Card, IconButton, Loaded, Switch, Table, type Column } from '../../components';
import { MASK } from '../actions/KeyValues';
import { readParameters, type Target } from './api';
import { DeleteParameter, EditParameter, type Row } from './dialogs';

const PREVIEW_LENGTH = 300;
const RELOAD_MS = 10_000;

/** The parameters of an entity, including those that it inherits from a package. */
export function Parameters(target: Target) {
  const query = useQuery({
    queryKey: ['parameters', target.path],
    queryFn: ({ signal }) => readRows(target.path, signal),
    refetchInterval: RELOAD_MS,
  });
  const refusal = useRefusal('deployer');
  const [isRevealed, setRevealed] = useState(false);
  const [editing, setEditing] = useState<{ row?: Row; taken: string[] }>();
  const [deleting, setDeleting] = useState<Row>();
  const rows = query.data ?? [];
  const edit = (row?: Row) => setEditing({ row, taken: rows.filter((it) => !it.isInherited).map((it) => it.key) });

  const columns: Column<Row>[] = [
    { header: 'Name', narrowWidth: 110, cell: ({ key }) => <code title={key}>{key}</code> },
    {
      header: 'Value',
      narrowWidth: 110,
      cell: (row) => (
        <>
          {row.isInherited && <Badge tone="info">inherited</Badge>} {row.init && <Badge>env</Badge>}{' '}
          {row.encryption === undefined ? (
            <code>{isRevealed ? row.json.slice(0, PREVIEW_LENGTH) : MASK}</code>
          ) : (
            <Badge>encrypted</Badge>
          )}
        </>
      ),
    },
    {
      header: 'Commands',
      hideHeader: true,
      width: 100,
      align: 'end',
      cell: (row) => (
        <>
          <IconButton
            needs="deployer"
            icon="edit"
            label={`${row.isInherited ? 'Override' : 'Edit'} ${row.key}`}
            onPress={() => edit(row)}
          />
          {!row.isInherited && (
            <IconButton needs="deployer" icon="trash" label={`Delete ${row.key}`} onPress={() => setDeleting(row)} />
          )}
        </>
      ),
    },
  ];
  const controls = (
    <>
      {rows.length > 0 && !refusal && <Switch label="Show values" value={isRevealed} onChange={setRevealed} />}
      <Button needs="deployer" icon="plus" isDisabled={!query.data} onPress={() => edit()}>
        Add parameter
      </Button>
    </>
  );
  const empty = <p className="card-note">None.</p>;
  return (
    <Card title="Parameters" flush actions={controls}>
      <Loaded query={query}>
        {() => <Table label="Parameters" columns={columns} rows={rows} rowKey={(row) => row.key} empty={empty} />}
      </Loaded>
      {rows.length > 0 && refusal && <p className="card-footer">You cannot read the values. {refusal}</p>}
      {editing && <EditParameter target={target} {...editing} onClose={() => setEditing(undefined)} />}
      {deleting && <DeleteParameter target={target} row={deleting} onClose={() => setDeleting(undefined)} />}
    </Card>
  );
}

async function readRows(path: string, signal: AbortSignal): Promise<Row[]> {
  const [own, all] = await Promise.all([readParameters(path, 'own', signal), readParameters(path, 'all', signal)]);
  const ownKeys = new Set(own.parameters.map(({ key }) => key));
  return all.parameters.map((parameter) => ({ ...parameter, isInherited: !ownKeys.has(parameter.key) }));
}
