/** Functions whose calls have failed lately, even if too few of them to open an incident. */
import { useQuery } from '@tanstack/react-query';

import { lookUp } from '../references';
import { entriesOf, errorsOf, isOfApp, readStats, type Entry } from '../stats/api';
import { LAST_HOUR } from '../stats/period';

const RELOAD_MS = 15_000;
const MAX_FUNCTIONS = 20;

export interface FailedCalls {
  name: string;
  errors: number;
  calls: number;
  /** Set if the function was updated within the hour. Only this version's calls count then, so that a fix clears them. */
  version?: string;
  isFromRecords: boolean;
}

export interface RecentFailures {
  functions: FailedCalls[];
  /** The failed requests and tasks of each app. */
  apps: Map<string, number>;
}

export function useFailedCalls() {
  return useQuery({ queryKey: ['failed calls'], queryFn: ({ signal }) => read(signal), refetchInterval: RELOAD_MS });
}

async function read(signal: AbortSignal): Promise<RecentFailures> {
  const stats = await readStats({ since: Date.now() - LAST_HOUR.span, step: LAST_HOUR.step }, signal);
  // Apps report their own health.
  const failing = entriesOf(stats).filter((entry) => errorsOf(entry) > 0 && !isOfApp(entry));
  const isFromRecords = stats.source !== 'counts';
  const found: FailedCalls[] = [];
  // One at a time, because a node computes few statistics at once.
  for (const entry of failing.slice(0, MAX_FUNCTIONS)) {
    const figures = await sinceUpdate(entry, stats.since, signal);
    if (!figures || errorsOf(figures) === 0) continue;
    const version = 'version' in figures ? figures.version : undefined;
    found.push({ name: entry.name, errors: errorsOf(figures), calls: figures.activations, version, isFromRecords });
  }
  const apps = new Map<string, number>();
  for (const entry of stats.actions.filter(isOfApp)) apps.set(entry.name, (apps.get(entry.name) ?? 0) + errorsOf(entry));
  return { functions: found, apps };
}

async function sinceUpdate(entry: Entry, since: number, signal: AbortSignal) {
  const action = await lookUp({ kind: 'action', name: entry.name }, signal);
  if (!action) return undefined;
  if (action.updated < since) return entry;
  const { name, type } = entry;
  const { versions } = await readStats({ name, type, since: action.updated, step: LAST_HOUR.step }, signal);
  return versions?.find(({ version }) => version === action.version);
}
