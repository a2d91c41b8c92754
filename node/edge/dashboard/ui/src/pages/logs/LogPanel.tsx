/** Live lines, which give way to the matches of a search. */
import { useMemo, useState, type ReactNode } from 'react';

import { Button, Card, EmptyState, Loaded, Notice, SearchField, Switch } from '../../components';
import { formatDateTime, plural } from '../../format';
import { useQueryParam } from '../../router';
import { useDebounced } from '../activations/search';
import { useLiveLogs, useLogSearch, type Selection } from './api';
import { LineList } from './LineList';

/** `empty` says what would appear while nothing has. */
export function LogPanel({ selection, empty }: { selection: Selection; empty: ReactNode }) {
  const [search, setSearch] = useQueryParam('text');
  const text = useDebounced(search.trim());
  const [isLive, setLive] = useState(true);
  const live = useLiveLogs(selection, isLive && !text);
  return (
    <Card flush>
      <div className="toolbar">
        <SearchField label="Search logs" value={search} onChange={setSearch} />
        {!text && (
          <span className="push">
            <Switch label="Live" value={isLive} onChange={setLive} />
          </span>
        )}
      </div>
      {text ? (
        <Matches selection={selection} text={text} />
      ) : (
        <LiveLines live={live} showsNames={!selection.name} empty={empty} />
      )}
    </Card>
  );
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

function Matches({ selection, text }: { selection: Selection; text: string }) {
  const search = useLogSearch(selection, text);
  const lines = useMemo(() => search.data?.pages.flatMap((page) => page.lines) ?? [], [search.data]);
  return (
    <Loaded query={search}>
      {({ pages }) => {
        const since = pages.at(-1)?.searchedSince;
        return (
          <>
            <Warnings warnings={pages.flatMap((page) => page.warnings)} />
            {lines.length > 0 ? (
              <LineList lines={lines} showsNames={!selection.name} />
            ) : (
              <EmptyState title="No line contains this text" />
            )}
            <div className="card-footer row between">
              <span role="status">
                {plural(lines.length, 'line')}, newest first. Searched{' '}
                {since == null ? 'all stored logs' : `back to ${formatDateTime(since)}`}.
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
