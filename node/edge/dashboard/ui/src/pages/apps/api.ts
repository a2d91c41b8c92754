/** The JSON of apps, their hosts and status. */
import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import type { Rollout } from '../../api/rollouts';

export const RELOAD_MS = 5000;
/** Listing apps reads all actions, so the page that stays open repeats it less often. */
const OVERVIEW_RELOAD_MS = 30_000;
export const WITH_STATUS = { query: { status: true }, refetchInterval: RELOAD_MS };

export interface Host {
  host: string;
  url: string;
  /** The base path of an API whose policy closes it. */
  closedBy?: string;
}

export interface BoundHost extends Host {
  action: string;
}

export type AppAccess = 'public' | 'team' | 'private';

export interface Ingress {
  access: AppAccess;
  httpsRedirect: boolean;
  warnings: string[];
}

export interface App {
  /** The base path of an API whose policy closes the host names. `url` is then null. */
  closedBy?: string;
  /** `[package/]name` */
  name: string;
  form: string;
  kind: string;
  version: string;
  updated: number;
  url: string | null;
  hosts: Host[];
  /** `null` during the first deployment. */
  serving?: string | null;
  /** The version in a rollout or canary. */
  candidate?: string | null;
  weight?: number | null;
  rollout?: Rollout | null;
  access?: AppAccess;
  status?: AppStatus;
}

export interface AppStatus {
  health: 'deploying' | 'down' | 'degraded' | 'up' | 'idle';
  reason: string | null;
  containers: number;
  memoryMb: number;
  restarts: number;
  lastError: { time: number; process: string | null; node: string; message: string; output: string[] } | null;
  workers: AppWorker[];
  unfinishedTasks: number | null;
  missingNodes: string[];
}

export interface AppWorker {
  process: string;
  command: string;
  node: string | null;
  state: string;
  since: number | null;
  restarts: number;
  error: string | null;
}

export interface AppTask {
  id: string;
  process: string;
  command: string;
  state: string;
  start: number;
  end?: number;
  exitCode?: number;
}

export function useAppsWithStatus() {
  return useApi<App[]>(apiPath('apps'), { ...WITH_STATUS, refetchInterval: OVERVIEW_RELOAD_MS });
}

export function useOpenStreams(name: string): number | undefined {
  const { data, error } = useApi<{ openStreams: number }>(apiPath('appstats', name), { refetchInterval: RELOAD_MS });
  return error ? undefined : data?.openStreams;
}
