/** Live lines, which give way to the matches of a search or a period. */
import { useMemo, useState, type ReactNode } from 'react';

import { Button, Card, EmptyState, Loaded, Notice, SearchField, Switch } from '../../components';
import { formatDateTime, plural } from '../../format';
import { useQueryParam } from '../../router';
import { useDebounced } from '../activations/search';
import { PeriodFilter, usePeriod, type Period } from '../stats/period';
import { useLiveLogs, useLogSearch, type Selection } from './api';
import { LineList } from './LineList';

interface LogPanelProps {
  selection: Selection;
  /** Says what would appear while nothing has. */
  empty: ReactNode;
  /** The controls that change `selection`. */
  children?: ReactNode;
}

export function LogPanel({ selection, empty, children }: LogPanelProps) {
  const [search, setSearch] = useQueryParam('text');
  const text = useDebounced(search.trim());
  const [isLive, setLive] = useState(true);
  const period = usePeriod();
  const isSearch = Boolean(text || period);
  return (
    <Card flush>
      <div className="toolbar">
        <SearchField label="Search logs" value={search} onChange={setSearch} />
        {children}
        <PeriodFilter />
        {!isSearch && (
          <span className="push">
            <Switch label="Live" value={isLive} onChange={setLive} />
          </span>
        )}
      </div>
      {isSearch && <Matches selection={selection} text={text} period={period} />}
      <Tail key={JSON.stringify(selection)} selection={selection} empty={empty} isLive={isLive} isHidden={isSearch} />
    </Card>
  );
}

/** A name links to its call, so only the lines of a single app do without. */
const showsNames = ({ name, source }: Selection) => !name || source !== 'apps';

/** Keeps its lines and its place while it is hidden. */
function Tail({ selection, empty, isLive, isHidden }: LogPanelProps & { isLive: boolean; isHidden: boolean }) {
  const live = useLiveLogs(selection, isLive && !isHidden);
  if (isHidden) return null;
  if (!isLive && !live.data) return <EmptyState icon="pause" title="Turn on Live to see the newest lines" />;
  return <LiveLines live={live} showsNames={showsNames(selection)} empty={empty} />;
}

interface LiveLinesProps {
  live: ReturnType<typeof useLiveLogs>;
  showsNames: boolean;
  empty: ReactNode;
}

export function LiveLines({ live, showsNames, empty }: LiveLinesProps) {
  return (
    <Loaded query={live}>
      {({ lines, warnings, dropped }) => (
        <>
          <Warnings warnings={warnings} />
          {lines.length > 0 ? <LineList lines={lines} first={dropped} showsNames={showsNames} follows /> : empty}
          {dropped > 0 && <div className="card-footer">Only the newest {plural(lines.length, 'line')} are shown.</div>}
        </>
      )}
    </Loaded>
  );
}

function Matches({ selection, text, period }: { selection: Selection; text: string; period?: Period }) {
  const search = useLogSearch(selection, text, period);
  // Without a text, neighboring lines belong together, as those of a stack trace do.
  const order = text ? 'newest first' : 'oldest first';
  const lines = useMemo(() => {
    const found = search.data?.pages.flatMap((page) => page.lines) ?? [];
    return order === 'newest first' ? found : found.reverse();
  }, [search.data, order]);
  return (
    <Loaded query={search}>
      {({ pages }) => {
        const since = pages.at(-1)?.searchedSince;
        const everything = period ? 'the whole period' : 'all stored logs';
        return (
          <>
            <Warnings warnings={pages.flatMap((page) => page.warnings)} />
            {lines.length > 0 ? (
              <LineList lines={lines} showsNames={showsNames(selection)} />
            ) : (
              <EmptyState title={text ? 'No line contains this text' : 'No lines in this period'}>
                {selection.source !== 'apps' &&
                  "A function's lines are kept with its record, and not every call has one."}
              </EmptyState>
            )}
            <div className="card-footer row between">
              <span role="status">
                {plural(lines.length, 'line')}, {order}. Searched{' '}
                {since == null ? everything : `back to ${formatDateTime(since)}`}.
              </span>
              {search.hasNextPage && (
                <Button isPending={search.isFetchingNextPage} onPress={() => void search.fetchNextPage()}>
                  Search older lines
                </Button>
              )}
            </div>
          </>
        );
      }}
    </Loaded>
  );
}

export function Warnings({ warnings }: { warnings: string[] }) {
  return warnings.length > 0 && <Notice tone="warning">{[...new Set(warnings)].join(' ')}</Notice>;
}
