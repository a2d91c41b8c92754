/** Reads `lookup`, which tells what an ID stands for and how far that has come. */
import { apiPath, request } from '../../api/http';
import { useApi } from '../../api/queries';
import type { ActivationSummary } from '../../api/types';
import { formatDateTime } from '../../format';
import { links } from '../../links';
import { statusOf } from './record';

const RELOAD_MS = 2000;

export interface Lookup {
  kind: 'activation' | 'fire' | 'request' | 'map' | 'item';
  /** That of the map, or else that of the first attempt. */
  id: string;
  name?: string;
  state?: 'delayed' | 'queued' | 'running' | 'backoff' | 'ended' | 'unrecorded';
  due?: number;
  attempt?: number;
  current?: { activationId: string; name: string };
  waitsFor?: { activationId: string; key: string };
  waitReason?: string;
  attempts: ActivationSummary[];
}

/** Fails with status 404 and a message about what is not kept. */
export function useLookup(id: string) {
  return useApi<Lookup>(apiPath('lookup'), { query: { id }, refetchInterval: RELOAD_MS });
}

export function lookUpId(id: string, signal: AbortSignal): Promise<Lookup> {
  return request('GET', apiPath('lookup'), { query: { id }, signal });
}

export function isMap({ kind }: Lookup): boolean {
  return kind === 'map' || kind === 'item';
}

export function isUnfinished({ state }: Lookup): boolean {
  return state !== undefined && state !== 'ended' && state !== 'unrecorded';
}

/** The page of the map, of the job's outcome, or of the job while it has none. */
export function pageOf(found: Lookup): string {
  if (isMap(found)) return links.map(found.id);
  const outcome = found.state === 'ended' ? found.attempts.at(-1) : undefined;
  return links.activation(outcome?.activationId ?? found.id);
}

/** One or two sentences. */
export function describeLookup(found: Lookup): string {
  if (isMap(found)) return found.kind === 'map' ? 'This ID belongs to a map.' : 'This ID belongs to an item of a map.';
  return [`${found.name} ${progressOf(found)}.`, found.waitReason].filter(Boolean).join(' ');
}

function progressOf({ name, state, due = 0, attempt = 1, current, waitsFor, attempts }: Lookup): string {
  const step = current && current.name !== name ? ` at its step ${current.name}` : '';
  const place = attempt > 1 ? ` in attempt ${attempt}${step}` : step;
  const last = attempts.at(-1);
  switch (state) {
    case 'delayed':
      return `is delayed until ${formatDateTime(due)}`;
    case 'queued':
      return `is queued${place}${waitsFor ? `, and waits for the key ${waitsFor.key}` : ''}`;
    case 'running':
      return `is running${place}`;
    case 'backoff':
      return `is waiting for attempt ${attempt}${step}, which starts on ${formatDateTime(due)}`;
    case 'ended':
      return `has ended${attempts.length > 1 ? ' after retries' : ''}${last ? `: ${statusOf(last).label}` : ''}`;
    case 'unrecorded':
    case undefined:
      return 'has ended in an attempt that has no record';
  }
}
