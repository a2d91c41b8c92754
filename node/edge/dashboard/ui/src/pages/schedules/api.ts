/** The schedules of functions and of apps. */
import { apiPath, request } from '../../api/http';
import { useApi } from '../../api/queries';
import { invokeFeed } from '../triggers/feeds';

const RELOAD_MS = 5000;
/** The members of an app's listed schedule that are not its settings. */
const NOT_SETTINGS = ['name', 'nextRun', 'problem', 'lastRun', 'paused'];

export interface Schedule {
  /** The trigger's name, or `APP:SCHEDULE`. */
  name: string;
  kind: 'function' | 'app';
  /** The app, or the actions of the trigger's active rules. */
  targets: string[];
  when: string;
  cron: string | null;
  timezone: string | null;
  command: string | null;
  state: 'active' | 'paused' | 'waiting' | 'ended';
  problem: string | null;
  nextRun: number | null;
  lastRun: { id: string; state: string; start: number | null; end: number | null; error: string | null } | null;
}

export type Operation = 'run' | 'pause' | 'resume';

export function useSchedules() {
  return useApi<Schedule[]>(apiPath('schedules'), { refetchInterval: RELOAD_MS });
}

/** The process that the tasks of an app's schedule run as. */
export function processOf({ kind, name }: Schedule): string | undefined {
  return kind === 'app' ? `schedule.${name.split(':')[1]}` : undefined;
}

export function operate({ name }: Schedule, operation: Operation): Promise<unknown> {
  return request('POST', apiPath('schedules'), { query: { name, operation } });
}

/** Keeps the schedule's other settings. */
export async function setTimes(schedule: Schedule, times: { cron: string; timezone: string }): Promise<unknown> {
  if (schedule.kind === 'function') return invokeFeed('/whisk.system/alarms/alarm', schedule.name, 'UPDATE', times);
  const [app = '', name] = schedule.name.split(':');
  const path = apiPath('schedules', app);
  const current = (await request<{ name: string }[]>('GET', path)).find((listed) => listed.name === name);
  if (!current) throw new Error('The schedule no longer exists.');
  const settings = Object.fromEntries(Object.entries(current).filter(([key]) => !NOT_SETTINGS.includes(key)));
  return request('PUT', path, { query: { name }, body: { ...settings, ...times } });
}
