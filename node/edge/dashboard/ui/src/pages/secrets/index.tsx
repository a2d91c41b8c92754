import { Fragment, useMemo, useState } from 'react';

import { relativeName } from '../../api/entities';
import { useList } from '../../api/queries';
import type { ActionSummary } from '../../api/types';
import {
  Button,
  Card,
  Command,
  EmptyState,
  IconButton,
  Loaded,
  Page,
  Table,
  Time,
  type Column,
} from '../../components';
import { MISSING } from '../../format';
import { links } from '../../links';
import { isApp } from '../actions/traits';
import { secretsOf, useSecrets, type Secret } from './api';
import { DeleteSecret, SetSecret } from './dialogs';

const MAX_NAMED_USERS = 3;

export function SecretsSection() {
  const secrets = useSecrets();
  const actions = useList<ActionSummary>('actions');
  const users = useMemo(() => actions.data?.filter((action) => secretsOf(action).length > 0), [actions.data]);
  const [setting, setSetting] = useState<{ existing?: string }>();
  const [deleting, setDeleting] = useState<string>();

  const columns: Column<Secret>[] = [
    { header: 'Name', cell: ({ name }) => <code title={name}>{name}</code>, sortBy: ({ name }) => name },
    {
      header: 'Actions and apps',
      secondary: true,
      cell: ({ name }) =>
        users ? <Users actions={users.filter((action) => secretsOf(action).includes(name))} /> : actions.error?.message,
    },
    { header: 'Updated', width: 110, cell: ({ updated }) => <Time ms={updated} />, sortBy: ({ updated }) => updated },
    {
      header: 'Commands',
      hideHeader: true,
      width: 100,
      align: 'end',
      cell: ({ name }) => (
        <>
          <IconButton
            needs="deployer"
            icon="edit"
            label={`Replace ${name}`}
            onPress={() => setSetting({ existing: name })}
          />
          <IconButton needs="deployer" icon="trash" label={`Delete ${name}`} onPress={() => setDeleting(name)} />
        </>
      ),
    },
  ];
  const empty = (
    <EmptyState icon="lock" title="No secrets yet" action={<Command>whisp secret import .env</Command>}>
      Store a password or token here, or import a file from your terminal.
    </EmptyState>
  );
  return (
    <Page
      title="Secrets"
      description="Encrypted environment variables. Attach them to an action or app in its settings."
      actions={
        <Button needs="deployer" variant="primary" icon="plus" onPress={() => setSetting({})}>
          New secret
        </Button>
      }
    >
      <Loaded query={secrets}>
        {(rows) => (
          <Card flush>
            <Table label="Secrets" columns={columns} rows={rows} rowKey={({ name }) => name} empty={empty} />
          </Card>
        )}
      </Loaded>
      {setting && <SetSecret {...setting} onClose={() => setSetting(undefined)} />}
      {deleting && <DeleteSecret name={deleting} onClose={() => setDeleting(undefined)} />}
    </Page>
  );
}

function Users({ actions }: { actions: ActionSummary[] }) {
  if (actions.length === 0) return MISSING;
  return (
    <>
      {actions.slice(0, MAX_NAMED_USERS).map((action, index) => {
        const name = relativeName(action);
        return (
          <Fragment key={name}>
            {index > 0 && ', '}
            <a href={links[isApp(action) ? 'app' : 'action'](name, { tab: 'settings' })}>{name}</a>
          </Fragment>
        );
      })}
      {actions.length > MAX_NAMED_USERS && ` and ${actions.length - MAX_NAMED_USERS} more`}
    </>
  );
}
