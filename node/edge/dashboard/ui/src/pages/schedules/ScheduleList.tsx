import { useState } from 'react';

import { noCheck } from '../../api/dependents';
import { useWrite } from '../../api/queries';
import { Badge, Button, FormDialog, Item, Items, TextField, Time, toast } from '../../components';
import { formatDateTime } from '../../format';
import { links } from '../../links';
import { StateBadge } from '../apps/StateBadge';
import { operate, processOf, setTimes, type Operation, type Schedule } from './api';

const OPERATIONS = {
  run: { label: 'Run now', icon: 'trigger', done: 'started' },
  pause: { label: 'Pause', icon: 'pause', done: 'paused' },
  resume: { label: 'Resume', icon: 'play', done: 'resumed' },
} as const;

export function ScheduleList({ schedules }: { schedules: Schedule[] }) {
  return (
    <Items label="Schedules">
      {schedules.map((schedule) => (
        <ScheduleItem key={schedule.name} schedule={schedule} />
      ))}
    </Items>
  );
}

function ScheduleItem({ schedule }: { schedule: Schedule }) {
  const { name, targets, when, command, state, problem, nextRun, lastRun } = schedule;
  const process = processOf(schedule);
  return (
    <Item
      title={name}
      href={process ? links.app(targets[0] ?? '', { tab: 'logs', process }) : links.trigger(name)}
      badges={state !== 'active' && <Badge tone={state === 'ended' ? 'neutral' : 'warning'}>{state}</Badge>}
      error={lastRun?.error}
      actions={<Controls schedule={schedule} />}
    >
      <p className="muted">
        <code>{when}</code> runs {command ? <code>{command}</code> : targets.join(', ') || 'nothing'}
        {nextRun != null && `, next on ${formatDateTime(nextRun)}`}
      </p>
      {problem && <p className="toned tone-warning">{problem}</p>}
      {lastRun ? (
        <p className="muted">
          <a href={links.activation(lastRun.id)}>Last run</a> <StateBadge state={lastRun.state} />{' '}
          <Time ms={lastRun.end ?? lastRun.start} />
        </p>
      ) : (
        <p className="muted">No run is recorded.</p>
      )}
    </Item>
  );
}

function Controls({ schedule }: { schedule: Schedule }) {
  const { name, state, cron } = schedule;
  const [isEditing, setEditing] = useState(false);
  return (
    <>
      <OperationButton schedule={schedule} operation="run" />
      {state !== 'ended' && <OperationButton schedule={schedule} operation={state === 'paused' ? 'resume' : 'pause'} />}
      {cron && (
        <Button needs="deployer" icon="edit" aria-label={`Edit ${name}`} onPress={() => setEditing(true)}>
          Edit
        </Button>
      )}
      {isEditing && <EditTimes schedule={schedule} onClose={() => setEditing(false)} />}
    </>
  );
}

function OperationButton({ schedule, operation }: { schedule: Schedule; operation: Operation }) {
  const { name } = schedule;
  const { label, icon, done } = OPERATIONS[operation];
  const write = useWrite(() => operate(schedule, operation));
  const onPress = () =>
    write.mutate(undefined, {
      onSuccess: () => toast(`${name} was ${done}`),
      onError: (error) => toast(`${name} was not ${done}. ${error.message}`, 'danger'),
    });
  return (
    <Button needs="deployer" icon={icon} aria-label={`${label} ${name}`} isPending={write.isPending} onPress={onPress}>
      {label}
    </Button>
  );
}

function EditTimes({ schedule, onClose }: { schedule: Schedule; onClose: () => void }) {
  const [cron, setCron] = useState(schedule.cron ?? '');
  const [timezone, setTimezone] = useState(schedule.timezone ?? '');
  const save = () => setTimes(schedule, { cron: cron.trim(), timezone: timezone.trim() || 'UTC' });
  return (
    <FormDialog
      check={noCheck('The schedule keeps its runs and its other settings.')}
      title={`Edit ${schedule.name}`}
      submitLabel="Save"
      onSubmit={save}
      onClose={onClose}
    >
      <TextField
        label="Cron pattern"
        description="Minute, hour, day, month, weekday; or @daily. Write months as jan to dec."
        value={cron}
        onChange={setCron}
        validate={(text) => (text.trim() ? undefined : 'Enter a pattern.')}
        autoFocus
      />
      <TextField label="Time zone" placeholder="UTC" value={timezone} onChange={setTimezone} />
      <p className="muted">
        If a manifest has this schedule, change it there too, because a deployment can restore it.
      </p>
    </FormDialog>
  );
}
