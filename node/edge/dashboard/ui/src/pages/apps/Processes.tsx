/** An app's workers, tasks and schedules. */
import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import { Card, Loaded, Notice, Table, Time, type Column } from '../../components';
import { formatCount, formatDuration, MISSING, shellWord } from '../../format';
import { links } from '../../links';
import { useSchedules } from '../schedules/api';
import { ScheduleList } from '../schedules/ScheduleList';
import { RELOAD_MS, type App, type AppTask, type AppWorker } from './api';
import { StateBadge } from './StateBadge';

const LATEST_TASKS = 20;

const stateBadge = ({ state }: { state: string }) => <StateBadge state={state} />;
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

export function Processes({ app: { name, status } }: { app: App }) {
  const query = { app: name, limit: LATEST_TASKS };
  const tasks = useApi<AppTask[]>(apiPath('tasks'), { query, refetchInterval: RELOAD_MS });
  const schedules = useSchedules();
  const own = schedules.data?.filter(({ kind, targets }) => kind === 'app' && targets.includes(name)) ?? [];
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
        <Loaded query={schedules}>
          {() => (own.length > 0 ? <ScheduleList schedules={own} /> : <None command="whisp app schedule" />)}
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
