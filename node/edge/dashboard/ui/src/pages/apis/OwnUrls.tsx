/** Whether an API's key or token policy closes the own URLs and host names of its actions. */
import { useState } from 'react';

import { noCheck } from '../../api/dependents';
import { nameWithin } from '../../api/entities';
import { useNamespace } from '../../api/session';
import { Button, Card, ConfirmDialog, Facts, toast } from '../../components';
import { manage, readSwagger, useApis, type Api, type Operation } from './api';
import { isPublic, withOwnUrls, type OwnUrl, type Policy } from './policies';

export function OwnUrls({ api, operations }: { api: Api; operations: (Operation & Policy)[] }) {
  const [wanted, setWanted] = useState<OwnUrl>();
  const namespace = useNamespace();
  const closed = new Set(useApis().data?.closed?.map(({ action }) => action));
  const guarded = operations.filter((row) => !isPublic(row) && nameWithin(namespace, row.action ?? ''));
  if (guarded.length === 0) return null;

  const actions = [...new Set(guarded.map(({ action }) => action ?? ''))];
  const names = (isClosed: boolean) =>
    actions
      .filter((action) => closed.has(action) === isClosed)
      .map((action) => nameWithin(namespace, action))
      .join(', ');
  const next: OwnUrl = guarded.some(({ ownUrl }) => ownUrl === 'open') ? 'closed' : 'open';
  const verb = (state: OwnUrl) => (state === 'open' ? 'Open' : 'Close');

  async function save(state: OwnUrl) {
    const swagger = withOwnUrls(await readSwagger(api.basePath), state);
    await manage('POST', 'createApi', { body: { apidoc: { namespace: '_', swagger } } });
    toast(`${api.basePath} now leaves its actions' own URLs ${state}`);
  }

  return (
    <Card
      title="Own URLs and host names"
      actions={<Button onPress={() => setWanted(next)}>{verb(next)} own URLs</Button>}
    >
      <Facts
        items={[
          ['Closed', names(true) || 'None'],
          ['Open without the policy', names(false) || 'None'],
        ]}
      />
      {wanted && (
        <ConfirmDialog
          check={noCheck('It changes a setting that can be changed back.')}
          title={`${verb(wanted)} the own URLs behind ${api.basePath}?`}
          submitLabel={verb(wanted)}
          onSubmit={() => save(wanted)}
          onClose={() => setWanted(undefined)}
        >
          <p>
            {wanted === 'open'
              ? 'Callers then reach these actions at their own URLs and host names without a key or token.'
              : 'The own URLs and host names of these actions then answer 403.'}
          </p>
        </ConfirmDialog>
      )}
    </Card>
  );
}
