import { keepPreviousData, useInfiniteQuery } from '@tanstack/react-query';
import { useEffect, useState } from 'react';

import { apiPath, request } from '../../api/http';
import { queryClient } from '../../api/queries';
import type { ActivationPage } from '../../api/types';
import { boundsOf, type Period } from '../stats/period';

const PAGE_SIZE = 100;
const RELOAD_MS = 2000;
const TYPING_PAUSE_MS = 250;

/** Each is a parameter of the page's URL, and empty if unset. */
export type Filters = Record<'name' | 'q' | 'status' | 'httpStatus' | 'cold' | 'minDuration', string>;

/** The newest records that match. While `isLive`, they are reloaded; otherwise older ones can be appended. */
export function useActivationSearch(filters: Filters, period: Period | undefined, isLive: boolean) {
  // As in the plots, a call that answered 5xx is an error too.
  const errors = filters.status === 'failure' && { status: '', errors: true };
  const query = { ...filters, ...errors, q: useDebounced(filters.q.trim()) };
  const queryKey = ['activations', query, period];
  const search = useInfiniteQuery({
    queryKey,
    queryFn: ({ pageParam: cursor, signal }) => {
      const options = { query: { ...query, ...boundsOf(period), limit: PAGE_SIZE, cursor }, signal };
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
