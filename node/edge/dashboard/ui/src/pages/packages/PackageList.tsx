import { useMemo, useState } from 'react';

import { CREATES } from '../../api/dependents';
import { matcher, nameProblem, textAnnotation } from '../../api/entities';
import { apiPath, request } from '../../api/http';
import { useList } from '../../api/queries';
import type { PackageSummary } from '../../api/types';
import {
  Button,
  Card,
  Command,
  EmptyState,
  FormDialog,
  Loaded,
  Page,
  SearchField,
  Switch,
  Table,
  TextField,
  Time,
  toast,
  type Column,
} from '../../components';
import { plural } from '../../format';
import { links } from '../../links';
import { navigate, useQueryParam } from '../../router';
import { PackageBadge, providerOf } from './traits';

const COLUMNS: Column<PackageSummary>[] = [
  { header: 'Name', cell: ({ name }) => name, sortBy: ({ name }) => name },
  { header: 'Type', width: 110, cell: (entry) => <PackageBadge of={entry} /> },
  {
    header: 'Description',
    secondary: true,
    cell: (entry) => <span className="muted">{textAnnotation(entry, 'description') ?? providerOf(entry)}</span>,
  },
  {
    header: 'Updated',
    width: 130,
    align: 'end',
    secondary: true,
    cell: ({ updated }) => <Time ms={updated} />,
    sortBy: ({ updated }) => updated,
  },
];

export function PackageList() {
  const list = useList<PackageSummary>('packages');
  const [search, setSearch] = useQueryParam('q');
  const [isCreating, setCreating] = useState(false);
  const rows = useMemo(() => {
    const matches = matcher(search);
    return list.data?.filter(({ name }) => matches(name)) ?? [];
  }, [list.data, search]);
  return (
    <Page
      title="Packages"
      description="Groups of actions with common parameters."
      actions={
        <Button needs="deployer" variant="primary" icon="plus" onPress={() => setCreating(true)}>
          New package
        </Button>
      }
    >
      <Card flush>
        <Loaded query={list}>
          {({ length }) =>
            length === 0 ? (
              <EmptyState icon="package" title="No packages yet" action={<Command>whisp package create demo</Command>}>
                A package passes its parameters to all of its actions, and can be shared with other namespaces.
              </EmptyState>
            ) : (
              <>
                <div className="toolbar">
                  <SearchField label="Search packages" value={search} onChange={setSearch} />
                  <span className="hint push" role="status">
                    {plural(rows.length, 'package')}
                  </span>
                </div>
                <Table
                  label="Packages"
                  columns={COLUMNS}
                  rows={rows}
                  rowKey={({ name }) => name}
                  rowHref={({ name }) => links.package(name)}
                  empty={<EmptyState title="No packages match" />}
                />
              </>
            )
          }
        </Loaded>
      </Card>
      {isCreating && <NewPackage onClose={() => setCreating(false)} />}
    </Page>
  );
}

function NewPackage({ onClose }: { onClose: () => void }) {
  const [name, setName] = useState('');
  const [publish, setPublish] = useState(false);
  async function create() {
    await request('PUT', apiPath('packages', name), { body: { publish } });
    toast(`Created ${name}`);
    navigate(links.package(name));
  }
  return (
    <FormDialog check={CREATES} title="New package" submitLabel="Create package" onSubmit={create} onClose={onClose}>
      <TextField label="Name" value={name} onChange={setName} validate={nameProblem} autoFocus />
      <Switch label="Shared: every namespace can read and invoke it" value={publish} onChange={setPublish} />
    </FormDialog>
  );
}
