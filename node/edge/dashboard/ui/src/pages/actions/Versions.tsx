/** An action's history with errors and latency per version, rollback, and the canary's controls. */
import { useState } from 'react';

import { replaces } from '../../api/dependents';
import { apiPath, request } from '../../api/http';
import { useApi } from '../../api/queries';
import { isActive, rollOut, type Rollout } from '../../api/rollouts';
import {
  Badge,
  Button,
  Card,
  ConfirmDialog,
  FormDialog,
  Loaded,
  Notice,
  Select,
  Switch,
  Table,
  TextField,
  Time,
  toast,
  type Column,
} from '../../components';
import { formatCount, formatLatency, formatPercent, MISSING } from '../../format';
import { FailedVersions, ORIGIN_COLUMNS, type FailedVersion } from '../apps/FailedVersions';
import { RolloutHint } from '../apps/RolloutHint';
import { errorRate, useStats } from '../stats/api';
import { Coverage } from '../stats/Coverage';
import { RangePicker } from '../stats/period';

const RELOAD_MS = 5000;

interface Version {
  version: string;
  revision: number;
  updated: number;
  current: boolean;
  weight: number;
  /** The stable version of a canary. */
  stable: boolean;
  codeSha256: string | null;
  /** How many earlier versions the action keeps. Only the current version has it. */
  keepVersions?: number;
  /** Only the versions of apps have it. */
  rollout?: Rollout;
  failed?: false;
}

type Dialog = 'keep' | 'split' | 'promote' | 'abort' | Version;

/** Version numbers can repeat, so requests name the revision. */
const selector = (version: Version) => `r${version.revision}`;

const CODE_COLUMN: Column<Version> = {
  header: 'Code',
  width: 110,
  secondary: true,
  cell: (row) => <code>{row.codeSha256?.slice(0, 8) ?? MISSING}</code>,
};

interface VersionsProps {
  name: string;
  isApp?: boolean;
}

export function Versions(props: VersionsProps) {
  const options = { query: { failed: true }, refetchInterval: RELOAD_MS };
  const query = useApi<(Version | FailedVersion)[]>(apiPath('versions', props.name), options);
  return (
    <Loaded query={query}>
      {(versions) => (
        <>
          <History {...props} versions={versions.filter((version) => version.failed !== true)} />
          <FailedVersions versions={versions.filter((version) => version.failed === true)} />
        </>
      )}
    </Loaded>
  );
}

function History({ name, isApp = false, versions }: VersionsProps & { versions: Version[] }) {
  const { data: stats, error } = useStats({ name, type: isApp ? 'app' : undefined });
  const [dialog, setDialog] = useState<Dialog>();
  const close = () => setDialog(undefined);
  const [current, ...earlier] = versions;
  const stable = earlier.find((version) => version.stable);
  const figures = (row: Version) => stats?.versions?.find(({ version }) => version === row.version);
  const latency = (row: Version) => figures(row)?.duration;
  if (!current) return null;
  const isOff = current.keepVersions === 0;
  const unit = isApp ? 'requests' : 'invocations';
  // A rollout is stored as a canary, but the cluster decides it.
  const isRollingOut = isActive(current.rollout);
  const role = stable || isRollingOut ? 'candidate' : 'current';

  const columns: Column<Version>[] = [
    {
      header: 'Version',
      width: isApp ? 150 : undefined,
      cell: (row) => (
        <>
          {row.version} {row.current && <Badge tone="accent">{role}</Badge>}
          {row.stable && <Badge tone="success">stable</Badge>}
        </>
      ),
    },
    { header: 'Updated', width: 100, secondary: true, cell: (row) => <Time ms={row.updated} /> },
    ...(isApp ? ORIGIN_COLUMNS : [CODE_COLUMN]),
    { header: 'Traffic', width: 68, narrowWidth: 52, align: 'end', cell: (row) => `${row.weight}%` },
    {
      header: isApp ? 'Requests' : 'Calls',
      width: 84,
      secondary: true,
      align: 'end',
      cell: (row) => formatCount(figures(row)?.activations),
    },
    {
      header: 'Errors',
      width: 72,
      narrowWidth: 56,
      align: 'end',
      cell: (row) => formatPercent(errorRate(figures(row))),
    },
    { header: 'p50', width: 80, align: 'end', secondary: true, cell: (row) => formatLatency(latency(row)?.p50) },
    { header: 'p99', width: 80, align: 'end', secondary: true, cell: (row) => formatLatency(latency(row)?.p99) },
    {
      header: 'Roll back',
      hideHeader: true,
      width: 114,
      narrowWidth: 104,
      align: 'end',
      cell: (row) =>
        !row.current && (
          <Button
            needs="deployer"
            variant="quiet"
            isDisabled={isRollingOut}
            aria-label={`Roll back to ${row.version}`}
            onPress={() => setDialog(row)}
          >
            Roll back
          </Button>
        ),
    },
  ];

  async function decide(decision: 'promote' | 'abort') {
    await request('POST', apiPath('canaries', name), { body: { decision } });
    toast(decision === 'promote' ? 'Canary promoted' : 'Canary aborted');
  }

  return (
    <>
      {stable && !isRollingOut && (
        <Notice
          action={
            <>
              <Button needs="deployer" onPress={() => setDialog('promote')}>
                Promote
              </Button>
              <Button needs="deployer" onPress={() => setDialog('abort')}>
                Abort
              </Button>
            </>
          }
        >
          A canary sends {current.weight}% of {unit} to {current.version} and the rest to {stable.version}.
        </Notice>
      )}
      {isOff && (
        <Notice
          action={
            <Button needs="deployer" onPress={() => setDialog('keep')}>
              Turn on history
            </Button>
          }
        >
          History is off, because <code>keep-versions</code> is 0. Updates keep no earlier version to roll back to.
        </Notice>
      )}
      {error && <Notice tone="warning">Errors and latency could not be loaded. {error.message}</Notice>}
      <div className="row">
        <RangePicker />
      </div>
      <Coverage stats={stats} />
      <Card
        title="Versions"
        flush
        actions={
          earlier.length > 0 && (
            <Button needs="deployer" isDisabled={isRollingOut} onPress={() => setDialog('split')}>
              {stable ? 'Change canary' : 'Start canary'}
            </Button>
          )
        }
      >
        <Table label="Versions" columns={columns} rows={versions} rowKey={selector} />
      </Card>
      {dialog === 'keep' && <KeepDialog name={name} canary={stable && current.weight} onClose={close} />}
      {dialog === 'split' && <SplitDialog name={name} current={current} earlier={earlier} onClose={close} />}
      {dialog === 'promote' && (
        <FormDialog
          check={replaces('action', name)}
          title="Promote the canary?"
          submitLabel="Promote"
          onSubmit={() => decide(dialog)}
          onClose={close}
        >
          <p>
            Version {current.version} will receive all {unit}.
          </p>
          {isOff && <p>History is off, so the stable version will be deleted.</p>}
        </FormDialog>
      )}
      {dialog === 'abort' && (
        <ConfirmDialog
          check={replaces('action', name)}
          title="Abort the canary?"
          submitLabel="Abort"
          onSubmit={() => decide(dialog)}
          onClose={close}
        >
          <p>A copy of the stable version will become the current one and receive all {unit}.</p>
        </ConfirmDialog>
      )}
      {typeof dialog === 'object' && <RollbackDialog name={name} isApp={isApp} target={dialog} onClose={close} />}
    </>
  );
}

/** `canary` is the weight of a running canary, which the update must keep. */
function KeepDialog({ name, canary, onClose }: { name: string; canary: number | undefined; onClose: () => void }) {
  const [count, setCount] = useState('5');
  async function save() {
    const body = { annotations: [{ key: 'keep-versions', value: Number(count) }] };
    await request('PUT', apiPath('actions', name), { query: { overwrite: true, canary }, body });
    toast('History is on');
  }
  return (
    <FormDialog
      check={replaces('action', name)}
      title="Turn on history"
      submitLabel="Turn on"
      onSubmit={save}
      onClose={onClose}
    >
      <TextField
        label="Versions to keep"
        description="Sets the annotation keep-versions. Earlier versions retain their parameters, including secrets."
        inputMode="numeric"
        autoFocus
        value={count}
        onChange={setCount}
        validate={(text) => (/^([1-9]|[1-4]\d|50)$/.test(text.trim()) ? undefined : 'Enter a number from 1 to 50.')}
      />
    </FormDialog>
  );
}

interface RollbackProps {
  name: string;
  isApp: boolean;
  target: Version;
  onClose: () => void;
}

function RollbackDialog({ name, isApp, target, onClose }: RollbackProps) {
  const [force, setForce] = useState(false);
  async function rollBack() {
    const body = { version: selector(target), force };
    if (isApp) await rollOut(name, { operation: 'rollback', ...body });
    else await request('POST', apiPath('versions', name), { body });
    toast(`Restored version ${target.version}`);
  }
  return (
    <ConfirmDialog
      check={replaces('action', name)}
      title={`Roll back to ${target.version}?`}
      submitLabel="Roll back"
      onSubmit={rollBack}
      onClose={onClose}
    >
      <p>
        Its code, parameters, annotations and limits become a new version, which receives all traffic.{' '}
        {isApp && <RolloutHint />}
      </p>
      <Switch label="Force, even if it allows more than the current version" value={force} onChange={setForce} />
    </ConfirmDialog>
  );
}

interface SplitProps {
  name: string;
  current: Version;
  /** A canary's stable version comes first. */
  earlier: Version[];
  onClose: () => void;
}

function SplitDialog({ name, current, earlier, onClose }: SplitProps) {
  const options = earlier.map((version) => ({ value: selector(version), label: version.version }));
  const [stable, setStable] = useState(options[0]?.value ?? '');
  const [weight, setWeight] = useState(earlier[0]?.stable ? String(current.weight) : '10');
  async function save() {
    await request('PUT', apiPath('canaries', name), { body: { weight: Number(weight), stable } });
    toast('Canary saved');
  }
  return (
    <FormDialog check={replaces('action', name)} title="Canary" submitLabel="Save" onSubmit={save} onClose={onClose}>
      <TextField
        label="Percentage"
        description={`The share of traffic that goes to version ${current.version}.`}
        inputMode="numeric"
        autoFocus
        value={weight}
        onChange={setWeight}
        validate={(text) => (/^(\d{1,2}|100)$/.test(text.trim()) ? undefined : 'Enter a whole number from 0 to 100.')}
      />
      <Select label="Stable version" options={options} value={stable} onChange={setStable} />
    </FormDialog>
  );
}
