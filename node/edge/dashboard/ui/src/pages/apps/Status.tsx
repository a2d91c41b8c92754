/** An app's health, its last error, and the progress of its rollout. */
import { useState } from 'react';

import { deletes, noCheck } from '../../api/dependents';
import { apiPath, request } from '../../api/http';
import { isActive } from '../../api/rollouts';
import { Badge, Button, Card, ConfirmDialog, Notice, Stat, Stats, Time, type Tone } from '../../components';
import { formatCount, MISSING } from '../../format';
import { parseAnsi } from '../activations/ansi';
import { Line } from '../activations/Logs';
import { useOpenStreams, type App, type AppStatus } from './api';

const TONES: Record<AppStatus['health'], Tone> = {
  deploying: 'info',
  down: 'danger',
  degraded: 'warning',
  up: 'success',
  idle: 'neutral',
};

export function HealthBadge({ status }: { status?: AppStatus }) {
  if (!status) return null;
  return (
    <Badge tone={TONES[status.health]} dot>
      {status.health}
    </Badge>
  );
}

/** The version that serves, and the one on its way. */
export function versionsOf({ version, serving = version, candidate }: App): string {
  return (serving ?? MISSING) + (candidate ? ` → ${candidate}` : '');
}

export function runningWorkers(status?: AppStatus): string {
  if (!status?.workers.length) return MISSING;
  return `${status.workers.filter(({ state }) => state === 'running').length}/${status.workers.length}`;
}

export function MissingNodes({ names = [] }: { names?: string[] }) {
  if (names.length === 0) return null;
  return (
    <Notice tone="warning">These figures lack the nodes that did not answer: {[...new Set(names)].join(', ')}.</Notice>
  );
}

/** Nothing, unless the app is down or degraded. */
export function HealthNotice({ app: { name, status }, showsError }: { app: App; showsError?: boolean }) {
  if (!status?.reason) return null;
  return (
    <Notice tone={status.health === 'down' ? 'danger' : 'warning'}>
      {name} is {status.health}: {status.reason}. {showsError && status.lastError?.message}
    </Notice>
  );
}

export function RolloutNotice({ app: { name, rollout, serving } }: { app: App }) {
  const [isCancelling, setCancelling] = useState(false);
  if (!rollout || !isActive(rollout)) return null;
  const cancel = (
    <Button needs="deployer" isDisabled={rollout.state === 'cancelling'} onPress={() => setCancelling(true)}>
      Cancel rollout
    </Button>
  );
  return (
    <>
      <Notice action={cancel}>
        Version {rollout.version} is {rollout.state}. {serving && `Version ${serving} serves meanwhile.`}
      </Notice>
      {isCancelling && (
        <ConfirmDialog
          check={serving ? noCheck('The serving version stays.') : deletes('action', name)}
          title={`Cancel the rollout of ${rollout.version}?`}
          submitLabel="Cancel rollout"
          onSubmit={() => request('DELETE', apiPath('rollouts', name))}
          onClose={() => setCancelling(false)}
        >
          <p>
            A release command that is running is stopped.{' '}
            {serving ? `Version ${serving} stays.` : 'The app is deleted, because it has no other version.'}
          </p>
        </ConfirmDialog>
      )}
    </>
  );
}

export function Status({ app }: { app: App }) {
  const { status, rollout, candidate, weight } = app;
  const openStreams = useOpenStreams(app.name);
  if (!status) return null;
  const { lastError, restarts } = status;
  const progress = isActive(rollout) ? rollout?.state : `a canary at ${weight}%`;
  return (
    <>
      <Stats>
        <Stat label="Version" value={app.serving ?? MISSING} hint={candidate && `${candidate} is ${progress}`} />
        <Stat label="Containers" value={formatCount(status.containers)} hint="Servers, workers and tasks" />
        <Stat label="Memory" value={`${formatCount(status.memoryMb)} MB`} hint="Reserved for the containers" />
        <Stat label="Open streams" value={formatCount(openStreams)} hint="Including WebSockets" />
        <Stat
          label="Restarts"
          value={formatCount(restarts)}
          hint="Of this version"
          tone={restarts > 0 ? 'warning' : undefined}
        />
      </Stats>
      {lastError && (
        <Card
          title="Last error"
          flush
          actions={
            <span className="hint">
              {lastError.process ?? 'A request'} on {lastError.node}, <Time ms={lastError.time} />
            </span>
          }
        >
          <Failure message={lastError.message} output={lastError.output} />
        </Card>
      )}
      {rollout?.state === 'failed' && (
        <Card title={`The rollout of ${rollout.version} failed`} flush>
          <Failure message={rollout.error} output={rollout.output} />
        </Card>
      )}
    </>
  );
}

function Failure({ message, output }: { message: string | null; output: string[] }) {
  return (
    <>
      <p className="card-note">{message}</p>
      {output.length > 0 && (
        <div className="text-view">
          <div className="logs" tabIndex={0} role="group" aria-label="Last output">
            {output.map((text, index) => (
              <Line key={index} line={{ stamp: '', stream: 'stdout', spans: parseAnsi(text, {}).spans }} />
            ))}
          </div>
        </div>
      )}
    </>
  );
}
