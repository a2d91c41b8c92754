import { useEffect, useState } from 'react';

import { deletes } from '../../api/dependents';
import { annotation, textAnnotation } from '../../api/entities';
import { apiPath, request } from '../../api/http';
import { useApi, useConfig } from '../../api/queries';
import { useRefusal } from '../../api/role';
import { useNamespace } from '../../api/session';
import type { Action } from '../../api/types';
import {
  Badge,
  Button,
  Card,
  ConfirmDialog,
  CopyButton,
  EmptyState,
  Icon,
  LinkButton,
  Loaded,
  Notice,
  Page,
  Tabs,
  TextView,
  toast,
} from '../../components';
import { links } from '../../links';
import { href, navigate } from '../../router';
import { ActivationList } from '../activations/ActivationList';
import { useApis } from '../apis/api';
import { ClosedBy } from '../apis/ClosedBy';
import { AppRecords } from '../apps/AppPage';
import { FailedWorkNotices, FailingCallsNotice } from '../attention/incidents';
import { BuildList } from '../builds/BuildList';
import { LogPanel } from '../logs/LogPanel';
import { Traffic } from '../stats/Traffic';
import { Code } from './Code';
import { useDraft } from './drafts';
import { Invoke } from './Invoke';
import { Settings } from './Settings';
import { callTypeOf, isApp, isWeb, Traits } from './traits';
import { Versions } from './Versions';

/** How soon a change by someone else is noticed. */
const RELOAD_MS = 5000;

export function ActionPage({ name }: { name: string }) {
  const query = useApi<Action>(apiPath('actions', name), { query: { code: false }, refetchInterval: RELOAD_MS });
  const namespace = useNamespace();
  const refusal = useRefusal('deployer');
  const [, changeDraft] = useDraft(name);
  const [isDeleting, setDeleting] = useState(false);
  const packageName = name.includes('/') ? name.split('/')[0] : undefined;
  const action = query.data;
  // Through a binding, the API returns the provider's action and refuses to change it.
  const isBound = action !== undefined && `${action.namespace}/${action.name}` !== `${namespace}/${name}`;
  const isBuilt = action !== undefined && annotation(action, 'whisp-built') !== undefined && !isBound;
  const hasAppPage = action !== undefined && isApp(action) && !isBound;
  useEffect(() => {
    if (hasAppPage) window.location.replace(links.app(name));
  }, [hasAppPage, name]);

  async function remove() {
    await request('DELETE', apiPath('actions', name));
    changeDraft(() => undefined);
    toast(`Deleted ${name}`);
    navigate(href(['actions']));
  }

  if (hasAppPage) return null;
  return (
    <Page
      title={name}
      parents={[
        { label: 'Actions', href: href(['actions']) },
        ...(packageName ? [{ label: packageName, href: links.package(packageName) }] : []),
      ]}
      badges={action && <Traits action={action} />}
      description={action && textAnnotation(action, 'description')}
      actions={
        action &&
        !isBound && (
          <Button needs="deployer" icon="trash" onPress={() => setDeleting(true)}>
            Delete
          </Button>
        )
      }
    >
      <Loaded query={query} missing={<Missing name={name} />}>
        {(action) => (
          <>
            {isBound && (
              <Notice>This action belongs to /{action.namespace} and cannot be changed through a binding.</Notice>
            )}
            {isWeb(action) && <WebUrl action={action} path={[namespace, packageName ?? 'default', action.name]} />}
            <FailingCallsNotice name={name} />
            <FailedWorkNotices names={[name]} />
            <Tabs
              label="Action"
              tabs={[
                { id: 'metrics', label: 'Metrics', content: <ActionMetrics name={name} action={action} /> },
                ...(isApp(action)
                  ? [{ id: 'records', label: 'Records', content: <AppRecords name={name} /> }]
                  : [
                      {
                        id: 'code',
                        label: action.exec.components ? 'Sequence' : 'Code',
                        content: (
                          <div className="workbench">
                            <Code name={name} action={action} isReadOnly={isBound || Boolean(refusal)} />
                            <Invoke name={name} />
                          </div>
                        ),
                      },
                      { id: 'activations', label: 'Activations', content: <ActivationList action={name} /> },
                      ...(action.exec.components ? [] : [{ id: 'logs', label: 'Logs', content: <Logs name={name} /> }]),
                    ]),
                ...(isBound ? [] : [{ id: 'versions', label: 'Versions', content: <Versions name={name} /> }]),
                ...(isBuilt ? [{ id: 'builds', label: 'Builds', content: <BuildList name={name} /> }] : []),
                {
                  id: 'settings',
                  label: 'Settings',
                  content: <Settings name={name} action={action} isReadOnly={isBound} />,
                },
              ]}
            />
          </>
        )}
      </Loaded>
      {isDeleting && (
        <ConfirmDialog
          check={deletes('action', name)}
          title={`Delete ${name}?`}
          submitLabel="Delete action"
          onSubmit={remove}
          onClose={() => setDeleting(false)}
        >
          <p>Its code, settings and earlier versions cannot be restored. Whatever calls it will fail.</p>
        </ConfirmDialog>
      )}
    </Page>
  );
}

function WebUrl({ action, path }: { action: Action; path: string[] }) {
  const url = `${useConfig().apiUrl}/api/v1/web/${path.map(encodeURIComponent).join('/')}`;
  const closed = useApis().data?.closed?.find((entry) => entry.action === `/${action.namespace}/${action.name}`);
  if (closed) {
    return (
      <div className="web-url">
        <Icon name="api" />
        <ClosedBy basePath={closed.api} />
      </div>
    );
  }
  return (
    <div className="web-url">
      <Icon name="api" />
      <a className="mono truncate" href={url} target="_blank" rel="noreferrer">
        {url}
      </a>
      <a className="mono" href={`${url}.json`} target="_blank" rel="noreferrer" title="The whole result as JSON">
        [.json]
      </a>
      <CopyButton text={url} label="Copy web URL" />
      {Boolean(annotation(action, 'require-whisk-auth')) && <Badge tone="warning">needs authentication</Badge>}
    </div>
  );
}

function ActionMetrics({ name, action }: { name: string; action: Action }) {
  if (isApp(action)) return <Traffic scope={{ name, type: 'app' }} />;
  const open = <LinkButton href={links.action(name, { tab: 'code' })}>View and test it</LinkButton>;
  return <Traffic scope={{ name, type: callTypeOf(action) }} idleAction={open} />;
}

function Logs({ name }: { name: string }) {
  const empty = (
    <EmptyState icon="logs" title="Waiting for output">
      What the function writes to stdout and stderr appears here.
    </EmptyState>
  );
  return <LogPanel selection={{ name }} empty={empty} />;
}

/** Someone else may have deleted the action during an edit, so unsaved code stays within reach. */
function Missing({ name }: { name: string }) {
  const [draft, changeDraft] = useDraft(name);
  return (
    <>
      <Card>
        <EmptyState
          icon="action"
          title="This action does not exist"
          action={
            <LinkButton needs="deployer" href={links.newAction({ name })}>
              Create it
            </LinkButton>
          }
        >
          <p>
            It may have been deleted, or belong to another namespace. Its{' '}
            <a href={links.activations({ name })}>activations</a> are still listed.
          </p>
        </EmptyState>
      </Card>
      {draft && (
        <Card
          title="Your unsaved code"
          flush
          actions={<Button onPress={() => changeDraft(() => undefined)}>Discard</Button>}
        >
          <TextView label="Unsaved code" text={draft.code} />
        </Card>
      )}
    </>
  );
}
