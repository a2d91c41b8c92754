/** An app's workers, tasks and schedules. */
import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import { Badge, Card, Loaded, Notice, Table, Time, type Column, type Tone } from '../../components';
import { formatCount, formatDuration, MISSING, shellWord } from '../../format';
import { links } from '../../links';
import { RELOAD_MS, type App, type AppSchedule, type AppTask, type AppWorker } from './api';

const LATEST_TASKS = 20;
/** The other states are failures. */
const TONES: Record<string, Tone> = {
  queued: 'info',
  starting: 'info',
  running: 'success',
  succeeded: 'success',
  stopping: 'neutral',
  cancelled: 'neutral',
  skipped: 'neutral',
  unknown: 'warning',
};

const stateBadge = ({ state }: { state: string }) => <Badge tone={TONES[state] ?? 'danger'}>{state}</Badge>;
const STATE = { header: 'State', width: 120, narrowWidth: 100, cell: stateBadge };
const PROCESS = { header: 'Process', width: 180, narrowWidth: 110, cell: (row: { process: string }) => row.process };
const COMMAND = {
  header: 'Command',
  secondary: true,
  cell: ({ command }: { command: string }) => <code title={command}>{command}</code>,
};

const WORKERS: Column<AppWorker>[] = [
  PROCESS,
  STATE,
  COMMAND,
  { header: 'Node', width: 140, secondary: true, cell: ({ node }) => node ?? MISSING },
  { header: 'Restarts', width: 90, align: 'end', cell: ({ restarts }) => formatCount(restarts) },
  { header: 'Since', width: 110, align: 'end', secondary: true, cell: ({ since }) => <Time ms={since} /> },
];

const TASKS: Column<AppTask>[] = [
  PROCESS,
  STATE,
  COMMAND,
  { header: 'Exit code', width: 100, align: 'end', secondary: true, cell: ({ exitCode }) => exitCode ?? MISSING },
  {
    header: 'Duration',
    width: 90,
    align: 'end',
    secondary: true,
    cell: ({ start, end }) => formatDuration(end && end - start),
  },
  { header: 'Started', width: 110, align: 'end', cell: ({ start }) => <Time ms={start} /> },
];

const SCHEDULES: Column<AppSchedule>[] = [
  { ...PROCESS, header: 'Name', cell: ({ name }) => name },
  { ...STATE, header: 'Last run', cell: ({ lastRun }) => (lastRun ? stateBadge(lastRun) : MISSING) },
  COMMAND,
  { header: 'Cron', secondary: true, cell: ({ cron, timezone }) => <code>{`${cron} ${timezone ?? 'UTC'}`}</code> },
  { header: 'Next run', width: 110, align: 'end', cell: ({ nextRun }) => <Time ms={nextRun} /> },
];

export function Processes({ app: { name, status } }: { app: App }) {
  const query = { app: name, limit: LATEST_TASKS };
  const tasks = useApi<AppTask[]>(apiPath('tasks'), { query, refetchInterval: RELOAD_MS });
  const schedules = useApi<AppSchedule[]>(apiPath('schedules', name), { refetchInterval: RELOAD_MS });
  const workers = status?.workers ?? [];
  const logsOf = (process: string) => links.app(name, { tab: 'logs', process });
  return (
    <>
      <Card title="Workers" flush>
        {workers.map(
          ({ process, state, error }) => state !== 'running' && <Problem key={process} of={process} text={error} />,
        )}
        <Table
          label="Workers"
          columns={WORKERS}
          rows={workers}
          rowKey={({ process }) => process}
          rowHref={({ process }) => logsOf(process)}
          empty={<None command={`whisp app scale ${shellWord(name)} worker=1`} />}
        />
      </Card>
      <Card title="Latest tasks" flush>
        <Loaded query={tasks}>
          {(rows) => (
            <Table
              label="Latest tasks"
              columns={TASKS}
              rows={rows}
              rowKey={({ id }) => id}
              rowHref={({ id, end, process }) => (end ? links.activation(id) : logsOf(process))}
              empty={<None command={`whisp app run ${shellWord(name)} -- COMMAND`} />}
            />
          )}
        </Loaded>
      </Card>
      <Card title="Schedules" flush>
        {schedules.data?.map((row) => (
          <Problem key={row.name} of={row.name} text={row.problem} />
        ))}
        <Loaded query={schedules}>
          {(rows) => (
            <Table
              label="Schedules"
              columns={SCHEDULES}
              rows={rows}
              rowKey={(row) => row.name}
              rowHref={(row) => logsOf(`schedule.${row.name}`)}
              empty={<None command="whisp app schedule" />}
            />
          )}
        </Loaded>
      </Card>
    </>
  );
}

function Problem({ of, text }: { of: string; text: string | null }) {
  return text && <Notice tone="warning">{`${of}: ${text}`}</Notice>;
}

function None({ command }: { command: string }) {
  return (
    <p className="card-note">
      None. Add one with <code>{command}</code>.
    </p>
  );
}
