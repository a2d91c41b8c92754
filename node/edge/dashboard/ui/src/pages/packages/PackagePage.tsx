import { useState } from 'react';

import { deletes } from '../../api/dependents';
import { textAnnotation } from '../../api/entities';
import { apiPath, request } from '../../api/http';
import { useApi } from '../../api/queries';
import type { Package } from '../../api/types';
import {
  Button,
  Card,
  ConfirmDialog,
  EmptyState,
  LinkButton,
  Loaded,
  Page,
  Table,
  toast,
  type Column,
} from '../../components';
import { plural } from '../../format';
import { links } from '../../links';
import { href, navigate } from '../../router';
import { KeyValues } from '../actions/KeyValues';
import { Traits } from '../actions/traits';
import { Parameters } from '../parameters/Parameters';
import { PackageBadge, providerOf } from './traits';

const COLUMNS: Column<Package['actions'][number]>[] = [
  { header: 'Name', cell: ({ name }) => name, sortBy: ({ name }) => name },
  { header: 'Kind', width: 180, cell: (action) => <Traits action={action} /> },
  {
    header: 'Description',
    secondary: true,
    cell: (action) => <span className="muted">{textAnnotation(action, 'description')}</span>,
  },
  { header: 'Version', width: 100, align: 'end', secondary: true, cell: ({ version }) => version },
];

export function PackagePage({ name }: { name: string }) {
  const query = useApi<Package>(apiPath('packages', name));
  const [isDeleting, setDeleting] = useState(false);
  const found = query.data;
  const provider = found && providerOf(found);
  const actions = found ? [...found.actions, ...found.feeds] : [];
  const ownActions = provider ? 0 : actions.length;

  async function remove() {
    // Without `force` the node refuses to delete actions that the dialog did not mention.
    await request('DELETE', apiPath('packages', name), { query: { force: ownActions > 0 } });
    toast(`Deleted ${name}`);
    navigate(href(['packages']));
  }

  return (
    <Page
      title={name}
      parents={[{ label: 'Packages', href: href(['packages']) }]}
      badges={found && <PackageBadge of={found} />}
      description={provider ? `A binding of ${provider}` : found && textAnnotation(found, 'description')}
      actions={
        <>
          {/* Also offered after an error: a binding whose provider is gone cannot be read, but can be deleted. */}
          <Button needs="deployer" icon="trash" onPress={() => setDeleting(true)} isDisabled={query.isPending}>
            Delete
          </Button>
          {found && !provider && (
            <LinkButton needs="deployer" variant="primary" icon="plus" href={links.newAction({ name: `${name}/` })}>
              New action
            </LinkButton>
          )}
        </>
      }
    >
      <Loaded query={query}>
        {({ annotations }) => (
          <>
            <Card title="Actions" flush>
              <Table
                label="Actions"
                columns={COLUMNS}
                rows={actions}
                rowKey={(action) => action.name}
                rowHref={(action) => links.action(`${name}/${action.name}`)}
                empty={<EmptyState icon="action" title="This package has no actions" />}
              />
            </Card>
            <div className="columns">
              <Parameters kind="package" name={name} path={apiPath('packages', name)} />
              <KeyValues title="Annotations" entries={annotations} />
            </div>
          </>
        )}
      </Loaded>
      {isDeleting && (
        <ConfirmDialog
          check={deletes('package', name)}
          title={`Delete ${name}?`}
          submitLabel="Delete package"
          onSubmit={remove}
          onClose={() => setDeleting(false)}
        >
          <p>{ownActions > 0 && `This also deletes the ${plural(ownActions, 'action')} in it. `}It cannot be undone.</p>
        </ConfirmDialog>
      )}
    </Page>
  );
}
