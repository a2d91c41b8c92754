import { useQuery } from '@tanstack/react-query';

import { requestBytes } from '../../api/http';
import { useApi } from '../../api/queries';

export const CONTAINER = '/api/v1/state/containers/_';
export const MAX_VALUE_BYTES = 1024 * 1024;
export const MAX_TTL_SECONDS = 365 * 86_400;
/** The expiry of a key that has none. */
const NEVER_MS = 253_402_300_799_999;
/** The header `Date` is too coarse to reveal a smaller difference between two clocks. */
const MIN_CLOCK_SKEW_MS = 2000;

export interface Size {
  keys: number;
  bytesUsed: number;
  bytesAllowed: number;
}

export interface Entry {
  bytes: Uint8Array<ArrayBuffer>;
  etag: string;
  /** By the node's clock; `undefined` if never. */
  expiresMs?: number;
  /** How far the node's clock is ahead of the browser's. */
  skewMs: number;
}

export function keyPath(key: string): string {
  return `${CONTAINER}/data/${encodeURIComponent(key)}`;
}

export function useSize() {
  return useApi<Size>(CONTAINER);
}

export function useEntry(key: string) {
  return useQuery<Entry>({
    queryKey: ['state', key],
    // Values are large and change often.
    gcTime: 0,
    async queryFn({ signal }) {
      let headers = new Headers();
      const bytes = await requestBytes('GET', keyPath(key), { signal, onHeaders: (all) => (headers = all) });
      const [etag, expiresMs] = [headers.get('etag'), Number(headers.get('x-key-expires-ms'))];
      if (!etag || !expiresMs) throw new Error('The response lacks the ETag or expiry. A proxy may remove headers.');
      const skewMs = Date.parse(headers.get('date') ?? '') - Date.now();
      return {
        bytes,
        etag,
        expiresMs: expiresMs === NEVER_MS ? undefined : expiresMs,
        skewMs: Math.abs(skewMs) > MIN_CLOCK_SKEW_MS ? skewMs : 0,
      };
    },
  });
}

/** The `ttl` with which a write keeps the expiry of `entry`. If that has passed, the write's condition fails. */
export function remainingTtl({ expiresMs, skewMs }: Entry): number | 'never' {
  if (expiresMs === undefined) return 'never';
  return Math.min(MAX_TTL_SECONDS, Math.max(1, Math.ceil((expiresMs - skewMs - Date.now()) / 1000)));
}
