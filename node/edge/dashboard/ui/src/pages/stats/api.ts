/** Reads `activationstats`, the source of every figure about calls. Times and durations are in milliseconds. */
import { keepPreviousData, useQuery } from '@tanstack/react-query';

import { apiPath, request } from '../../api/http';
import type { Query } from '../../router';
import { useRange } from './period';

/** The most entries that the route returns. */
export const MAX_ENTRIES = 5000;
/** The name of the entry for the functions beyond the cluster's limit. */
export const OTHER = '(other)';
/** A response with more entries, or one that was summed from more records, is reloaded less often. */
const LARGE = { entries: 100, records: 5000, reload: 30_000 };

export type CallType = 'function' | 'sequence' | 'composition' | 'app' | 'task' | 'trigger';

/** Whose calls to count. Without a name, those of the namespace. */
export interface Scope {
  name?: string;
  type?: CallType;
}

export type Percentiles = Record<'p50' | 'p95' | 'p99' | 'max', number>;

export interface Figures {
  activations: number;
  failures: number;
  errors?: number;
  applicationErrors: number;
  developerErrors: number;
  internalErrors: number;
  /** By class, such as `2xx`. */
  httpStatuses?: Record<string, number>;
  coldStarts: number;
  gbSeconds: number;
  cost: number;
  duration: Percentiles | null;
  wait: Percentiles | null;
  cpu?: { samples: number; meanMs: number } | null;
  memory?: { samples: number; peakBytes: number } | null;
}

export type Bucket = Figures & { start: number };
export type Entry = Figures & { name: string; type?: CallType };
export type VersionFigures = Figures & { version: string };

export interface ActivationStats {
  since: number;
  upto: number;
  step: number;
  source?: 'counts' | 'records' | 'mixed';
  countedSince?: number | null;
  overflowed?: boolean;
  records: number;
  truncated: boolean;
  completeSince: number;
  prices: { perGbSecond: number; perMillionActivations: number; currency: string };
  total: Figures;
  buckets: Bucket[];
  /** One entry for each name and type. */
  actions: Entry[];
  sequences?: Entry[];
  versions?: VersionFigures[];
  /** The requests for web actions that were refused before they ran, by HTTP status. */
  refusals?: { name: string; statuses: Record<string, number> }[];
}

export function readStats(query: Query, signal: AbortSignal): Promise<ActivationStats> {
  return request('GET', apiPath('activationstats'), { query: { limit: MAX_ENTRIES, ...query }, signal });
}

/** The statistics of the page's period. */
export function useStats(scope: Scope = {}, { enabled = true } = {}) {
  const { span, step, reload } = useRange();
  return useQuery({
    queryKey: ['stats', scope, span, step],
    queryFn: ({ signal }) => readStats({ ...scope, step, since: Date.now() - span }, signal),
    refetchInterval: ({ state: { data } }) => Math.max(reload, data && isLarge(data) ? LARGE.reload : 0),
    placeholderData: keepPreviousData,
    enabled,
  });
}

function isLarge({ actions, source, records }: ActivationStats): boolean {
  return actions.length > LARGE.entries || (source !== 'counts' && records > LARGE.records);
}

/** The calls that failed or answered 5xx. */
export function errorsOf(figures: Figures): number {
  return figures.errors ?? figures.failures;
}

export function errorRate(figures?: Figures): number | undefined {
  return figures?.activations ? errorsOf(figures) / figures.activations : undefined;
}

/** Those with the most errors first, and then the busiest. */
export function entriesOf({ actions, sequences = [] }: ActivationStats): Entry[] {
  // A composition stands for the runs of its conductor, which have the same name.
  const compositions = new Set(sequences.filter(({ type }) => type === 'composition').map(({ name }) => name));
  const entries = [...actions.filter(({ name, type }) => type !== 'function' || !compositions.has(name)), ...sequences];
  return entries.sort((a, b) => errorsOf(b) - errorsOf(a) || b.activations - a.activations);
}

export function isOfApp({ type }: Scope): boolean {
  return type === 'app' || type === 'task';
}
