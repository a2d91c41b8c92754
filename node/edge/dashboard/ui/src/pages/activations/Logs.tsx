import { useMemo, useState, type ReactNode } from 'react';

import { matcher } from '../../api/entities';
import { Button, CopyButton, SearchField } from '../../components';
import { formatCount, formatLogTime, plural } from '../../format';
import { classOf, parseAnsi, type Span, type Style } from './ansi';

const LINES_PER_STEP = 1000;
const MAX_LINE_CHARACTERS = 10_000;
/** Fewer lines are read faster than filtered. */
const MIN_LINES_TO_FILTER = 20;
const LINE = /^(\d{4}-\S+)\s+(stdout|stderr): ?/;
const LINE_CLASSES: Record<string, string> = { stderr: 'log-line stderr', whisp: 'log-line note' };

interface LogLine {
  stamp: string;
  stream: string;
  spans: Span[];
  /** The whole line without escape sequences. */
  plain: string;
}

/** The log lines of an activation or a build, as text in their terminal colors. */
export function Logs({ lines, opensAtEnd }: { lines: string[]; opensAtEnd?: boolean }) {
  const [search, setSearch] = useState('');
  const [limit, setLimit] = useState(opensAtEnd ? lines.length : LINES_PER_STEP);
  const parsed = useMemo(() => parse(lines), [lines]);
  const matching = useMemo(() => {
    const matches = matcher(search);
    return parsed.filter(({ plain }) => matches(plain));
  }, [parsed, search]);
  const text = useMemo(() => parsed.map(({ plain }) => plain).join('\n'), [parsed]);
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
        <div ref={opensAtEnd ? scrollToEnd : null} className="logs" tabIndex={0} role="group" aria-label="Log lines">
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

function scrollToEnd(view: HTMLElement | null): void {
  view?.scrollTo({ top: view.scrollHeight });
}

/** As in a terminal, a style lasts until it is reset, but only within its stream. */
function parse(lines: string[]): LogLine[] {
  const styles = new Map<string, Style>();
  return lines.map((line) => {
    const [prefix = '', stamp = '', stream = ''] = LINE.exec(line) ?? [];
    const { spans, style } = parseAnsi(line.slice(prefix.length), styles.get(stream) ?? {});
    styles.set(stream, style);
    return { stamp, stream, spans, plain: prefix + spans.map(({ text }) => text).join('') };
  });
}

/** The first `MAX_LINE_CHARACTERS` of a line, and how many are left out. */
function shorten(spans: Span[]): { shown: Span[]; omitted: number } {
  const shown: Span[] = [];
  let room = MAX_LINE_CHARACTERS;
  for (const { text, style } of spans) {
    if (room > 0) shown.push({ text: text.slice(0, room), style });
    room -= text.length;
  }
  return { shown, omitted: Math.max(0, -room) };
}

/** `origin` is shown between the time and the text. */
export function Line({ line: { stamp, stream, spans }, origin }: { line: Omit<LogLine, 'plain'>; origin?: ReactNode }) {
  const ms = Date.parse(stamp);
  const { shown, omitted } = shorten(spans);
  return (
    <div className={LINE_CLASSES[stream] ?? 'log-line'}>
      {!Number.isNaN(ms) && (
        <span className="log-time" title={`${stamp} ${stream}`}>
          {formatLogTime(ms)}
        </span>
      )}
      {origin}
      {stream === 'stderr' && <span className="visually-hidden">stderr:</span>}
      <span className="log-text">
        {shown.map(({ text, style }, index) => (
          <span key={index} className={classOf(style)}>
            {text}
          </span>
        ))}
        {omitted > 0 && <em className="muted"> … {plural(omitted, 'more character')}; copy the logs to get all</em>}
      </span>
    </div>
  );
}
