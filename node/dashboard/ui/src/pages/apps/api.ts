/** The JSON of apps, their hosts and their statistics. */
import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';

export const RELOAD_MS = 5000;

export interface Host {
  host: string;
  url: string;
}

export interface BoundHost extends Host {
  action: string;
}

export interface App {
  /** `[package/]name` */
  name: string;
  form: string;
  kind: string;
  version: string;
  updated: number;
  url: string | null;
  hosts: Host[];
}

export interface VersionFigures {
  version: string;
  requests: number;
  /** By class, such as `2xx`. */
  statuses: Record<string, number>;
  coldStarts: number;
  p50Ms: number | null;
  p99Ms: number | null;
}

export interface AppStats {
  missingNodes: string[];
  versions: VersionFigures[];
  containers: number;
  openStreams: number;
}

/** The requests of the last hour. */
export function useAppStats(name: string) {
  return useApi<AppStats>(apiPath('appstats', name), { refetchInterval: RELOAD_MS });
}
