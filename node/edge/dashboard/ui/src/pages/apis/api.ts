/** The gateway's JSON, and the requests that several pages make. */
import { keepPreviousData, useQuery, type UseQueryResult } from '@tanstack/react-query';

import { apiPath, request, type RequestOptions } from '../../api/http';
import { useApi } from '../../api/queries';
import { href, type Query } from '../../router';
import type { Swagger } from './policies';

const KEY_PAGE_SIZE = 200;

export interface Api {
  name: string;
  basePath: string;
  url: string;
  updated: number;
  usesKeys: boolean;
  operations: Operation[];
}

export interface Operation {
  /** `GET /books/{id}` */
  operation: string;
  /** Fully qualified. */
  action: string | null;
  responseType: string | null;
}

/** An action whose own URL and host names a key or token policy closes. */
export interface ClosedAction {
  /** Fully qualified. */
  action: string;
  /** The base path of an API that closes it. */
  api: string;
}

export interface ApiKey {
  id: string;
  name: string;
  /** The namespace that issued it. */
  namespace: string;
  created: number;
  enabled: boolean;
}

export interface Totals {
  calls: number;
  statuses: Record<string, number>;
  latencyMs: { mean: number; p50: number; p95: number; p99: number; max: number };
}

export interface UsageRow extends Totals {
  start: number;
  api?: string;
  operation?: string;
  key?: string | null;
}

export interface UsageReport {
  since: number;
  upto: number;
  total: Totals;
  /** Only for periods with calls. */
  rows: UsageRow[];
}

export function apiLink(basePath: string, query?: Query): string {
  return href(['apis', basePath], query);
}

export function splitOperation(operation: string): { method: string; path: string } {
  const space = operation.indexOf(' ');
  return { method: operation.slice(0, space), path: operation.slice(space + 1) };
}

export function operationUrl(api: Api, { operation }: Operation): string {
  return api.url + splitOperation(operation).path.replaceAll(' ', '%20');
}

/** The calls whose status begins with `digit`. */
export function callsInClass({ statuses }: Totals, digit: string): number {
  return Object.entries(statuses).reduce((sum, [status, calls]) => (status.startsWith(digit) ? sum + calls : sum), 0);
}

export function useApis(): UseQueryResult<{ apis: Api[]; domains: string[]; closed?: ClosedAction[] }> {
  return useApi(apiPath('apis'));
}

export function manage<T>(
  method: string,
  call: 'getApi' | 'createApi' | 'deleteApi',
  options: RequestOptions,
): Promise<T> {
  return request<T>(method, `/api/v1/web/whisk.system/apimgmt/${call}.http`, options);
}

/** The document holds the secrets of web actions, so pages show only the policies that they read from it. */
export async function readSwagger(basepath: string, signal?: AbortSignal): Promise<Swagger> {
  const { apis } = await manage<{ apis: { value: { apidoc: Swagger } }[] }>('GET', 'getApi', {
    query: { basepath },
    signal,
  });
  if (!apis[0]) throw new Error(`The API ${basepath} no longer exists.`);
  return apis[0].value.apidoc;
}

export function useSwagger({ basePath, updated }: Api): UseQueryResult<Swagger> {
  return useQuery({
    queryKey: ['swagger', basePath, updated],
    queryFn: ({ signal }) => readSwagger(basePath, signal),
    placeholderData: keepPreviousData,
  });
}

/** All keys of an API, the newest first. */
export function useKeys(api: Api): UseQueryResult<ApiKey[]> {
  return useQuery({
    queryKey: ['apikeys', api.basePath],
    queryFn: async ({ signal }) => {
      const keys = new Map<string, ApiKey>();
      for (let skip = 0; ; skip += KEY_PAGE_SIZE) {
        const query = { api: api.basePath, limit: KEY_PAGE_SIZE, skip };
        const page = await request<ApiKey[]>('GET', apiPath('apikeys'), { query, signal });
        for (const key of page) keys.set(key.id, key);
        if (page.length < KEY_PAGE_SIZE) return [...keys.values()].sort((a, b) => b.created - a.created);
      }
    },
  });
}

/** Returns a function that names a key. A key that is revoked or has no name is shown by its ID. */
export function useKeyNames(api: Api): (id: string) => string {
  const names = new Map(useKeys(api).data?.map((key) => [key.id, key.name]));
  return (id) => names.get(id) || id;
}
