import { useState } from 'react';

import { deletes, noCheck } from '../../api/dependents';
import { annotation, textAnnotation } from '../../api/entities';
import { apiPath, request } from '../../api/http';
import { useApi } from '../../api/queries';
import { rollOut } from '../../api/rollouts';
import type { Action } from '../../api/types';
import {
  Badge,
  Button,
  Card,
  Command,
  ConfirmDialog,
  CopyButton,
  EmptyState,
  FormDialog,
  Icon,
  Loaded,
  Notice,
  Page,
  Select,
  Switch,
  Tabs,
  toast,
} from '../../components';
import { shellWord } from '../../format';
import { href, navigate, useQueryParam } from '../../router';
import { Settings } from '../actions/Settings';
import { Versions } from '../actions/Versions';
import { ActivationList } from '../activations/ActivationList';
import { FailedWorkNotices, FailingCallsNotice } from '../attention/incidents';
import { BuildList } from '../builds/BuildList';
import { LogPanel } from '../logs/LogPanel';
import { Traffic } from '../stats/Traffic';
import { Access } from './Access';
import { RELOAD_MS, WITH_STATUS, type App } from './api';
import { HostLink, Hosts } from './Hosts';
import { Processes } from './Processes';
import { HealthBadge, HealthNotice, MissingNodes, RolloutNotice, Status } from './Status';

export function AppPage({ name }: { name: string }) {
  const query = useApi<App>(apiPath('apps', name), WITH_STATUS);
  const action = useApi<Action>(apiPath('actions', name), { query: { code: false }, refetchInterval: RELOAD_MS });
  const [isDeleting, setDeleting] = useState(false);
  const [isRestarting, setRestarting] = useState(false);
  const app = query.data;
  const hasProcesses = app?.form !== 'static';
  const settings = (action.data && annotation(action.data, 'whisp-app')) as { noWeb?: boolean } | undefined;
  const missing = (
    <Card>
      <EmptyState
        icon="app"
        title="This app does not exist"
        action={<Command>{`whisp app deploy ${shellWord(name)}`}</Command>}
      >
        It may have been deleted, or belong to another namespace.
      </EmptyState>
    </Card>
  );
  return (
    <Page
      title={name}
      parents={[{ label: 'Apps', href: href(['apps']) }]}
      badges={
        app && (
          <>
            <HealthBadge status={app.status} />
            <Badge>{settings?.noWeb ? 'no web process' : app.form}</Badge>
            {app.access && <Badge>{app.access}</Badge>}
          </>
        )
      }
      description={action.data && textAnnotation(action.data, 'description')}
      actions={
        app && (
          <>
            {hasProcesses && (
              <Button needs="deployer" icon="refresh" onPress={() => setRestarting(true)}>
                Restart
              </Button>
            )}
            <Button needs="deployer" icon="trash" onPress={() => setDeleting(true)}>
              Delete
            </Button>
          </>
        )
      }
    >
      <Loaded query={query} missing={missing}>
        {(app) => (
          <>
            {app.url && (
              <div className="web-url">
                <Icon name="api" />
                <HostLink url={app.url} />
                <CopyButton text={app.url} label="Copy URL" />
              </div>
            )}
            <HealthNotice app={app} />
            <FailingCallsNotice name={name} />
            <FailedWorkNotices names={[name]} />
            <RolloutNotice app={app} />
            <Tabs
              label="App"
              tabs={[
                { id: 'overview', label: 'Overview', content: <Overview app={app} /> },
                ...(hasProcesses ? [{ id: 'processes', label: 'Processes', content: <Processes app={app} /> }] : []),
                { id: 'logs', label: 'Logs', content: <AppLogs app={app} action={action.data} /> },
                { id: 'records', label: 'Records', content: <AppRecords name={name} /> },
                { id: 'versions', label: 'Versions', content: <Versions name={name} isApp /> },
                { id: 'builds', label: 'Builds', content: <BuildList name={name} /> },
                {
                  id: 'settings',
                  label: 'Settings',
                  content: (
                    <Loaded query={action}>
                      {(action) => <Settings name={name} action={action} isReadOnly={false} />}
                    </Loaded>
                  ),
                },
              ]}
            />
          </>
        )}
      </Loaded>
      {isDeleting && app && <DeleteApp app={app} onClose={() => setDeleting(false)} />}
      {isRestarting && <RestartApp name={name} onClose={() => setRestarting(false)} />}
    </Page>
  );
}

function Overview({ app }: { app: App }) {
  return (
    <>
      <MissingNodes names={app.status?.missingNodes} />
      <Status app={app} />
      <Traffic scope={{ name: app.name, type: 'app' }} />
      <Hosts app={app} />
      {app.rollout !== undefined && <Access name={app.name} />}
    </>
  );
}

function AppLogs({ app, action }: { app: App; action?: Action }) {
  const [process, setProcess] = useQueryParam('process');
  const declared = (action && annotation(action, 'whisp-processes')) as { workers?: object } | undefined;
  const names = new Set(['', 'web', ...Object.keys(declared?.workers ?? {}), 'release', 'run', 'schedule', process]);
  const options = [...names].map((value) => ({ value, label: value || 'All processes' }));
  const empty = (
    <EmptyState icon="logs" title="No output yet">
      {app.form === 'static'
        ? 'A static site has no process, so it writes no logs.'
        : 'What the app writes to stdout and stderr appears here, from all nodes.'}
    </EmptyState>
  );
  return (
    <>
      {action?.limits.logs === 0 && <Notice>The app's log limit is 0, so its output is not kept.</Notice>}
      <LogPanel selection={{ name: app.name, source: 'apps', process }} empty={empty}>
        <Select label="Process" hideLabel options={options} value={process} onChange={setProcess} />
      </LogPanel>
    </>
  );
}

export function AppRecords({ name }: { name: string }) {
  return (
    <>
      <Notice>Only failed requests and a sample of the others get a record, so this list is incomplete.</Notice>
      <ActivationList action={name} isApp />
    </>
  );
}

function RestartApp({ name, onClose }: { name: string; onClose: () => void }) {
  const restart = () => rollOut(name, { operation: 'restart' }).then(() => toast(`Restarted ${name}`));
  return (
    <FormDialog
      check={noCheck('The app keeps its version, and its work.')}
      title={`Restart ${name}?`}
      submitLabel="Restart app"
      onSubmit={restart}
      onClose={onClose}
    >
      <p>Its servers and workers are replaced once a new server has started.</p>
    </FormDialog>
  );
}

function DeleteApp({ app: { name, hosts }, onClose }: { app: App; onClose: () => void }) {
  const [removesHosts, setRemovesHosts] = useState(false);
  async function remove() {
    // The hosts go first, so that the page still exists to show an error.
    for (const { host } of removesHosts ? hosts : []) await request('DELETE', apiPath('hosts', host));
    await request('DELETE', apiPath('actions', name));
    toast(`Deleted ${name}`);
    navigate(href(['apps']));
  }
  return (
    <ConfirmDialog
      check={deletes('action', name)}
      title={`Delete ${name}?`}
      submitLabel="Delete app"
      onSubmit={remove}
      onClose={onClose}
    >
      <p>Its code, settings and versions cannot be restored. Its logs and records stay until they expire.</p>
      {hosts.length > 0 && (
        <Switch
          label="Also remove its hosts, so that other namespaces can claim them"
          value={removesHosts}
          onChange={setRemovesHosts}
        />
      )}
    </ConfirmDialog>
  );
}
