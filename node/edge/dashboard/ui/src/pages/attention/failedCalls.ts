/** Functions whose calls have failed lately. Blocking and web calls open no incident, so this reads their records. */
import { useQuery } from '@tanstack/react-query';

import { annotation } from '../../api/entities';
import { apiPath, hasStatus, request } from '../../api/http';
import type { Action, ActivationPage, ActivationSummary } from '../../api/types';
import { isTrigger, nameOf } from '../activations/record';

const HOUR_MS = 3_600_000;
const RELOAD_MS = 15_000;
const MAX_RECORDS = 200;
const MAX_FUNCTIONS = 20;
/** Apps report their own health, and a cancelled or retried call has not failed for good. */
const IGNORED_ANNOTATIONS = ['request', 'task', 'cancelled', 'nextAttempt'];

export interface FailedCalls {
  name: string;
  count: number;
  /** Whether older records of the hour were not read. */
  isPartial: boolean;
  latest: ActivationSummary;
}

/** Counts the last hour's failures since each function's last update, so that a fix clears them. */
export function useFailedCalls() {
  return useQuery({ queryKey: ['failed calls'], queryFn: ({ signal }) => read(signal), refetchInterval: RELOAD_MS });
}

async function read(signal: AbortSignal): Promise<FailedCalls[]> {
  const query = { status: 'failure', since: Date.now() - HOUR_MS, limit: MAX_RECORDS };
  const page = await request<ActivationPage>('GET', apiPath('activationsearch'), { query, signal });
  const records = page.activations.filter(isOwnCall);
  const names = [...new Set(records.map(nameOf))].slice(0, MAX_FUNCTIONS);
  const counted = names.map(async (name) => {
    const updated = await lastUpdate(name, signal);
    const failures = records.filter((record) => nameOf(record) === name && record.start >= updated);
    const [latest] = failures;
    return latest ? [{ name, count: failures.length, isPartial: page.next !== null, latest }] : [];
  });
  return (await Promise.all(counted)).flat();
}

function isOwnCall(record: ActivationSummary): boolean {
  const isIgnored = IGNORED_ANNOTATIONS.some((key) => annotation(record, key));
  return !isIgnored && !isTrigger(record) && !nameOf(record).startsWith('/');
}

/** Infinity if the function is deleted, or its package is no longer shared. */
async function lastUpdate(name: string, signal: AbortSignal): Promise<number> {
  try {
    return (await request<Action>('GET', apiPath('actions', name), { query: { code: false }, signal })).updated;
  } catch (error) {
    if (hasStatus(error, 404) || hasStatus(error, 403)) return Infinity;
    throw error;
  }
}
