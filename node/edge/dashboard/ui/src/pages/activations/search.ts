import { keepPreviousData, useInfiniteQuery } from '@tanstack/react-query';
import { useEffect, useState } from 'react';

import { apiPath, request } from '../../api/http';
import { queryClient } from '../../api/queries';
import type { ActivationPage } from '../../api/types';
import { RANGES } from '../overview/range';

const PAGE_SIZE = 100;
const RELOAD_MS = 2000;
const TYPING_PAUSE_MS = 250;

/** Each is a parameter of the page's URL, and empty if unset. */
export type Filters = Record<'name' | 'q' | 'status' | 'cold' | 'minDuration' | 'range', string>;

/** The newest records that match. While `isLive`, they are reloaded; otherwise older ones can be appended. */
export function useActivationSearch(filters: Filters, isLive: boolean) {
  const { range, ...query } = { ...filters, q: useDebounced(filters.q.trim()) };
  const queryKey = ['activations', query, range];
  const search = useInfiniteQuery({
    queryKey,
    queryFn: ({ pageParam: cursor, signal }) => {
      const span = RANGES.find(({ value }) => value === range)?.span;
      const options = { query: { ...query, since: span && Date.now() - span, limit: PAGE_SIZE, cursor }, signal };
      return request<ActivationPage>('GET', apiPath('activationsearch'), options);
    },
    initialPageParam: '',
    getNextPageParam: (page) => page.next,
    placeholderData: keepPreviousData,
    refetchInterval: isLive && RELOAD_MS,
    refetchOnWindowFocus: isLive,
    // A reload requests every loaded page, so pages are not kept for a later visit.
    gcTime: 0,
  });
  const dropOlder = () =>
    queryClient.setQueryData<typeof search.data>(
      queryKey,
      (data) => data && { pages: data.pages.slice(0, 1), pageParams: [''] },
    );
  return { search, dropOlder };
}

export function useDebounced(value: string): string {
  const [settled, setSettled] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(value), TYPING_PAUSE_MS);
    return () => clearTimeout(timer);
  }, [value]);
  return settled;
}
