import { useMemo, useState } from 'react';

import { matcher } from '../../api/entities';
import { Button, CopyButton, SearchField } from '../../components';
import { formatCount, formatTime, plural } from '../../format';

const LINES_PER_STEP = 1000;
const MAX_LINE_CHARACTERS = 10_000;
/** Fewer lines are read faster than filtered. */
const MIN_LINES_TO_FILTER = 20;
const LINE = /^(\d{4}-\S+)\s+(stdout|stderr): ?/;

/** An activation's log lines, as text. */
export function Logs({ lines }: { lines: string[] }) {
  const [search, setSearch] = useState('');
  const [limit, setLimit] = useState(LINES_PER_STEP);
  const matching = useMemo(() => lines.filter(matcher(search)), [lines, search]);
  const text = useMemo(() => lines.join('\n'), [lines]);
  if (lines.length === 0) return <p className="card-note">The action wrote no logs.</p>;
  return (
    <>
      {lines.length >= MIN_LINES_TO_FILTER && (
        <div className="toolbar">
          <SearchField label="Filter logs" value={search} onChange={setSearch} />
          <span className="hint push">{plural(matching.length, 'line')}</span>
        </div>
      )}
      <div className="text-view">
        <div className="logs" tabIndex={0} role="group" aria-label="Log lines">
          {matching.slice(0, limit).map((line, index) => (
            <Line key={index} line={line} />
          ))}
          {matching.length === 0 && <span className="muted">No line matches.</span>}
        </div>
        <CopyButton text={text} label="Copy logs" />
      </div>
      {matching.length > limit && (
        <div className="card-footer row between">
          Showing {formatCount(limit)} of {plural(matching.length, 'line')}
          <Button onPress={() => setLimit(limit + LINES_PER_STEP)}>Show more</Button>
        </div>
      )}
    </>
  );
}

function Line({ line }: { line: string }) {
  const [prefix = '', stamp = '', stream] = LINE.exec(line) ?? [];
  const ms = Date.parse(stamp);
  const text = line.slice(prefix.length);
  return (
    <div className={stream === 'stderr' ? 'log-line stderr' : 'log-line'}>
      {!Number.isNaN(ms) && (
        <span className="log-time" title={`${stamp} ${stream}`}>
          {formatTime(ms)}.{String(ms % 1000).padStart(3, '0')}
        </span>
      )}
      {stream === 'stderr' && <span className="visually-hidden">stderr:</span>}
      <span className="log-text">
        {text.slice(0, MAX_LINE_CHARACTERS)}
        {text.length > MAX_LINE_CHARACTERS && (
          <em className="muted">
            {' '}
            … {plural(text.length - MAX_LINE_CHARACTERS, 'more character')}; copy the logs to get all
          </em>
        )}
      </span>
    </div>
  );
}
