/** Changes to an app that the cluster probes before they get requests. */
import { ApiError, apiPath, request } from './http';
import { refresh } from './queries';

const POLL_INTERVAL_MS = 250;
/** Enough for the election of a new leader. */
const MAX_FAILED_POLLS = 40;

export interface Rollout {
  version: string;
  operation: string;
  state: 'releasing' | 'starting' | 'cancelling' | 'succeeded' | 'failed';
  deployer: string | null;
  /** The name of the deployer's key. */
  key: string | null;
  commit: string | null;
  error: string | null;
  output: string[];
}

type Change =
  | { operation: 'restart' }
  | { operation: 'rollback'; version: string; force: boolean }
  | { operation: 'env'; set?: Record<string, string>; secrets?: string[]; unset?: string[] };

export function isActive(rollout?: Rollout | null): boolean {
  return rollout != null && rollout.state !== 'succeeded' && rollout.state !== 'failed';
}


/** Resolves once the new version serves, and rejects with the cause if it has failed. */
export async function rollOut(app: string, change: Change): Promise<void> {
  const path = apiPath('rollouts', app);
  let rollout = await request<Rollout>('PUT', path, { body: change });
  for (let failedPolls = 0; isActive(rollout); ) {
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
    try {
      rollout = await request<Rollout>('GET', path, { query: { version: rollout.version } });
    } catch (cause) {
      if (!isTransient(cause)) throw cause;
      if (++failedPolls === MAX_FAILED_POLLS) {
        throw new Error(`The rollout continues, but its outcome is unknown. ${cause.message}`, { cause });
      }
    }
  }
  if (rollout.state === 'failed') {
    refresh();
    throw new Error(`Version ${rollout.version} failed, so nothing has changed. ${rollout.error ?? ''}`);
  }
}

function isTransient(error: unknown): error is ApiError {
  return error instanceof ApiError && (error.status === 0 || error.status === 429 || error.status >= 500);
}
