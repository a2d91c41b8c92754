/** Cached reads and writes, on TanStack Query. Polling pauses while the tab is hidden. */
import { keepPreviousData, QueryClient, useMutation, useQuery, type UseQueryResult } from '@tanstack/react-query';

import type { Query } from '../router';
import { apiPath, request } from './http';
import { session, signInForDevelopment } from './session';
import type { Config, Entity } from './types';

/** The largest page that the API returns. */
const PAGE_SIZE = 200;
const PARALLEL_PAGES = 4;
export const MAX_LISTED = 100_000;

export const queryClient = new QueryClient({
  defaultOptions: {
    // A node on loopback is reachable while the browser considers itself offline.
    queries: { retry: false, networkMode: 'always', staleTime: 1000 },
    mutations: { networkMode: 'always' },
  },
});

// Data read with one credential must not be shown under another.
let credentials = session.get();
session.subscribe(() => {
  const { key, adminToken } = session.get();
  if (key !== credentials.key || adminToken !== credentials.adminToken) {
    queryClient.removeQueries({ predicate: (query) => query.queryKey[0] !== 'config' });
  }
  credentials = session.get();
});

export interface ReadOptions {
  query?: Query;
  /** Polls at this interval, in milliseconds. */
  refetchInterval?: number;
  enabled?: boolean;
  /** Keeps the last data on screen while a changed path or query loads. */
  keepPrevious?: boolean;
}

export function useApi<T>(path: string, { query, keepPrevious, ...options }: ReadOptions = {}): UseQueryResult<T> {
  return useQuery<T>({
    queryKey: [path, query],
    queryFn: ({ signal }) => request<T>('GET', path, { query, signal }),
    placeholderData: keepPrevious ? keepPreviousData : undefined,
    ...options,
  });
}

type Collection = 'actions' | 'packages' | 'triggers' | 'rules';

/**
 * A whole collection, up to `MAX_LISTED` entities, most recently updated first. The API cannot search or sort, so pages
 * do that themselves. On the first load `data` grows while `isFetching` is true.
 */
export function useList<T extends Entity>(collection: Collection): UseQueryResult<T[]> {
  const queryKey = ['list', collection];
  return useQuery<T[]>({
    queryKey,
    // Long lists take many requests, so they are reloaded less eagerly.
    staleTime: (query) => ((query.state.data?.length ?? 0) > PAGE_SIZE ? 60_000 : 1000),
    structuralSharing: false,
    queryFn: async ({ signal }) => {
      const isFirstLoad = queryClient.getQueryData(queryKey) === undefined;
      const page = (skip: number) =>
        request<T[]>('GET', apiPath(collection), { query: { limit: PAGE_SIZE, skip }, signal });
      // A write between two requests shifts the pages, which can repeat an entity.
      const found = new Map<string, T>();
      for (let skip = 0; skip < MAX_LISTED;) {
        const count = skip === 0 ? 1 : Math.min(PARALLEL_PAGES, (MAX_LISTED - skip) / PAGE_SIZE);
        const pages = await Promise.all(Array.from({ length: count }, (_, index) => page(skip + index * PAGE_SIZE)));
        for (const entity of pages.flat()) found.set(`${entity.namespace}/${entity.name}`, entity);
        if (pages.at(-1)?.length !== PAGE_SIZE) break;
        // Marked as stale, so that a load that is cancelled halfway starts again on the next visit.
        if (isFirstLoad) queryClient.setQueryData(queryKey, [...found.values()], { updatedAt: 0 });
        skip += count * PAGE_SIZE;
      }
      return [...found.values()];
    },
  });
}

/** Reloads what is on screen, and everything else when it is next shown. */
export function refresh(): void {
  void queryClient.invalidateQueries({ predicate: (query) => query.queryKey[0] !== 'config' });
}

/** A write with `mutate`, `isPending` and `error`. Success reloads all queries. */
export function useWrite<Input = void, Output = unknown>(write: (input: Input) => Promise<Output>) {
  return useMutation<Output, Error, Input>({ mutationFn: write, onSuccess: refresh });
}

/** Rejects with status 401 if `key` is invalid. */
export async function namespaceOf(key: string): Promise<string | undefined> {
  return (await request<string[]>('GET', '/api/v1/namespaces', { secret: key }))[0];
}

export const configQuery = {
  queryKey: ['config'],
  /** A development node provides credentials with its settings. */
  async queryFn(): Promise<Config> {
    const config = await request<Config>('GET', 'config.json');
    // Credentials that were already tried are not used again, since the node may have rejected them.
    const known = queryClient.getQueryData<Config>(['config'])?.dev;
    if (config.dev && (config.dev.key !== known?.key || config.dev.adminToken !== known.adminToken)) {
      const { key, adminToken } = config.dev;
      // Without a usable key, the pages that need one show the sign-in form.
      const namespace = await namespaceOf(key).catch(() => undefined);
      signInForDevelopment(namespace ? { key, namespace, adminToken } : { adminToken });
    }
    return config;
  },
  staleTime: Infinity,
};

/** The node's public settings. The shell loads them before it shows a page. */
export function useConfig(): Config {
  return useQuery(configQuery).data!;
}
