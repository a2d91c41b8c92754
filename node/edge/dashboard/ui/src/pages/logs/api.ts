/** Reads `livelogs` and `logsearch`. */
import { useInfiniteQuery } from '@tanstack/react-query';
import { useEffect, useRef, useState } from 'react';

import { apiPath, request } from '../../api/http';
import { boundsOf, type Period } from '../stats/period';

const POLL_INTERVAL_MS = 500;
/** The pause before a page that is already waiting, which leaves the browser time for input. */
const CATCH_UP_MS = 100;
const RETRY_MS = 2000;
/** How often a live view reads the lines of the activations that have ended. */
const RECORDS_INTERVAL_MS = 5000;
const TAIL = 200;
const MATCHES_PER_PAGE = 200;
/** A live view keeps the newest lines, up to both limits. */
const MAX_LINES = 2000;
const MAX_CHARACTERS = 1_000_000;

export interface LogLine {
  time: string;
  /** `whisp` if a node reports missing lines. */
  stream: string;
  text: string;
  name: string;
  node?: string;
  version?: string;
  process?: string;
  activationId?: string;
}

/** Which lines of the namespace to read. */
export interface Selection {
  name?: string;
  source?: 'apps' | 'activations';
  process?: string;
  activation?: string;
}

interface Lines {
  lines: LogLine[];
  warnings: string[];
}

interface Live extends Lines {
  /** How many earlier lines are no longer kept. */
  dropped: number;
}

/** Follows `selection`, which must not change. After a pause it continues where it stopped. */
export function useLiveLogs({ name, source, process, activation }: Selection, isLive: boolean) {
  const [data, setData] = useState<Live>();
  const [error, setError] = useState<Error | null>(null);
  const [attempt, setAttempt] = useState(0);
  const cursor = useRef<string>(undefined);
  useEffect(() => {
    if (!isLive) return;
    const controller = new AbortController();
    const { signal } = controller;
    let recordsDue = source === 'apps' || activation ? Infinity : 0;
    async function readRecords(): Promise<LogLine[]> {
      if (performance.now() < recordsDue) return [];
      recordsDue = performance.now() + RECORDS_INTERVAL_MS;
      const query = { name, source: 'activations', limit: TAIL };
      const { lines } = await request<Lines>('GET', apiPath('logsearch'), { query, signal });
      return lines.reverse();
    }
    async function read(): Promise<number> {
      const start = cursor.current ? { cursor: cursor.current } : { tail: TAIL };
      const options = { query: { name, source, process, activation, ...start }, signal };
      const page = await request<Lines & { cursor: string; more: boolean }>('GET', apiPath('livelogs'), options);
      const recorded = await readRecords();
      signal.throwIfAborted();
      cursor.current = page.cursor;
      setData((before) => addRecorded(append(before, page), recorded));
      setError(null);
      return page.more ? CATCH_UP_MS : POLL_INTERVAL_MS;
    }
    async function poll() {
      let pause = POLL_INTERVAL_MS;
      try {
        if (!document.hidden) pause = await read();
      } catch (cause) {
        if (!signal.aborted) setError(cause as Error);
        pause = RETRY_MS;
      }
      if (!signal.aborted) timer = setTimeout(() => void poll(), pause);
    }
    let timer = setTimeout(() => void poll());
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [name, source, process, activation, isLive, attempt]);
  return { data, error, refetch: () => setAttempt(attempt + 1) };
}

function append(before: Live | undefined, { lines: added, warnings }: Lines): Live {
  if (before && added.length === 0 && warnings.join() === before.warnings.join()) return before;
  const all = [...(before?.lines ?? []), ...added];
  let first = all.length;
  for (let characters = 0; first > 0 && all.length - first < MAX_LINES && characters < MAX_CHARACTERS;) {
    characters += all[--first]?.text.length ?? 0;
  }
  return { lines: all.slice(first), warnings, dropped: (before?.dropped ?? 0) + first };
}

/** Inserts lines of records by their time, except those that were shown live or are older than the view keeps. */
function addRecorded(live: Live, recorded: LogLine[]): Live {
  if (recorded.length === 0) return live;
  const keyOf = ({ activationId, time, text }: LogLine) => `${activationId} ${time} ${text}`;
  const msOf = (line?: LogLine) => Date.parse(line?.time ?? '') || 0;
  const shown = new Set(live.lines.map(keyOf));
  const added = recorded.filter(
    (line) => !shown.has(keyOf(line)) && (!live.dropped || msOf(line) > msOf(live.lines[0])),
  );
  if (added.length === 0) return live;
  const lines = [...live.lines, ...added].sort((a, b) => msOf(a) - msOf(b));
  return append({ ...live, lines: [] }, { ...live, lines });
}

/** The lines of `period` that contain `text`, in pages from the newest. */
export function useLogSearch({ name, source, process }: Selection, text: string, period?: Period) {
  return useInfiniteQuery({
    queryKey: ['logsearch', name, source, process, text, period],
    queryFn: ({ pageParam: cursor, signal }) =>
      request<Lines & { next: string | null; searchedSince: number | null }>('GET', apiPath('logsearch'), {
        query: { name, source, process, q: text, ...boundsOf(period), limit: MATCHES_PER_PAGE, cursor },
        signal,
      }),
    initialPageParam: '',
    getNextPageParam: (page) => page.next,
    // A reload repeats the scan of every page.
    refetchOnWindowFocus: false,
    gcTime: 0,
  });
}
