import { queryOptions } from '@tanstack/react-query';

import { apiPath, hasStatus, request } from '../../api/http';
import type { Activation } from '../../api/types';

const QUICK_POLLS = 10;

/** A record is stored some time after its activation ends, so a missing one is polled for: quickly, then slowly. */
export function activationQuery(id: string) {
  return queryOptions({
    queryKey: ['activation', id],
    queryFn: ({ signal }) =>
      request<Activation>('GET', apiPath('activations', id), { signal }).catch((error: unknown) => {
        if (hasStatus(error, 404)) return null;
        throw error;
      }),
    // A record never changes.
    staleTime: ({ state }) => (state.data ? 'static' : 0),
    refetchInterval: ({ state }) => state.data === null && (state.dataUpdateCount < QUICK_POLLS ? 400 : 3000),
  });
}
