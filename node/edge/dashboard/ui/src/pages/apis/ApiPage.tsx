import { useState } from 'react';

import { noCheck } from '../../api/dependents';
import {
  Button,
  Card,
  ConfirmDialog,
  Copyable,
  EmptyState,
  LinkButton,
  Loaded,
  Page,
  Tabs,
  toast,
} from '../../components';
import { href, navigate } from '../../router';
import { manage, useApis } from './api';
import { Keys } from './Keys';
import { Operations } from './Operations';
import { Responses } from './Responses';
import { Usage } from './Usage';

export function ApiPage({ basePath }: { basePath: string }) {
  const query = useApis();
  const api = query.data?.apis.find((api) => api.basePath === basePath);
  const [isDeleting, setDeleting] = useState(false);

  async function remove() {
    await manage('DELETE', 'deleteApi', { query: { basepath: basePath } });
    toast(`Deleted API ${basePath}`);
    navigate(href(['apis']));
  }

  return (
    <Page
      title={api?.name ?? basePath}
      parents={[{ label: 'APIs', href: href(['apis']) }]}
      description={api && <Copyable text={api.url} label="Copy URL" />}
      actions={
        api && (
          <Button needs="deployer" icon="trash" onPress={() => setDeleting(true)}>
            Delete
          </Button>
        )
      }
    >
      {/* A list from before the API was created must not report it as missing. */}
      <Loaded query={api || !query.isFetching ? query : { ...query, data: undefined }}>
        {({ domains }) =>
          api ? (
            <Tabs
              label="API"
              tabs={[
                { id: 'operations', label: 'Operations', content: <Operations api={api} domains={domains} /> },
                { id: 'keys', label: 'Keys', content: <Keys api={api} /> },
                { id: 'usage', label: 'Usage', content: <Usage api={api} /> },
                { id: 'responses', label: 'Responses', content: <Responses api={api} /> },
              ]}
            />
          ) : (
            <Card>
              <EmptyState
                icon="api"
                title="No such API"
                action={<LinkButton href={href(['apis'])}>All APIs</LinkButton>}
              >
                It may have been deleted.
              </EmptyState>
            </Card>
          )
        }
      </Loaded>
      {isDeleting && (
        <ConfirmDialog
          check={noCheck('No work waits on an API, and the text names the keys that go with it.')}
          title={`Delete API ${basePath}?`}
          submitLabel="Delete API"
          onSubmit={remove}
          onClose={() => setDeleting(false)}
        >
          <p>Its URLs stop working and its keys are deleted. The actions remain. This cannot be undone.</p>
        </ConfirmDialog>
      )}
    </Page>
  );
}
