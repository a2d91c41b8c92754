import './logs.css';

import { memo, useLayoutEffect, useMemo, useRef } from 'react';

import { CopyButton } from '../../components';
import { formatDate } from '../../format';
import { links } from '../../links';
import { parseAnsi } from '../activations/ansi';
import { Line } from '../activations/Logs';
import type { LogLine } from './api';

/** How far from the end, in pixels, the view still follows new lines. */
const FOLLOW_MARGIN = 24;

interface LineListProps {
  lines: LogLine[];
  /** The number of the first line, so that a line keeps its key when earlier ones are dropped. */
  first?: number;
  /** Names the app or action of each line. */
  showsNames: boolean;
  /** Stays scrolled to the last line, until the user scrolls up. */
  follows?: boolean;
}

export function LineList({ lines, first = 0, showsNames, follows = false }: LineListProps) {
  const view = useRef<HTMLDivElement>(null);
  const isAtEnd = useRef(true);
  useLayoutEffect(() => {
    if (follows && isAtEnd.current) view.current?.scrollTo({ top: view.current.scrollHeight });
  }, [follows, lines]);
  const text = useMemo(() => lines.map(plainOf).join('\n'), [lines]);
  const dayOf = (line?: LogLine) => formatDate(Date.parse(line?.time ?? '') || Date.now());
  return (
    <div className="text-view">
      <div
        ref={view}
        className="logs with-origins"
        tabIndex={0}
        role="group"
        aria-label="Log lines"
        onScroll={({ currentTarget: { scrollHeight, scrollTop, clientHeight } }) => {
          isAtEnd.current = scrollHeight - scrollTop - clientHeight < FOLLOW_MARGIN;
        }}
      >
        {lines.map((line, index) => {
          const previous = lines[index - 1];
          // Lines of the same minute share their day, which spares formatting most dates.
          const isNewDay = line.time.slice(0, 16) !== previous?.time.slice(0, 16) && dayOf(line) !== dayOf(previous);
          return <Row key={first + index} line={line} day={isNewDay ? dayOf(line) : ''} showsName={showsNames} />;
        })}
      </div>
      <CopyButton text={text} label="Copy logs" />
    </div>
  );
}

function plainOf({ time, stream, text, process }: LogLine): string {
  const { spans } = parseAnsi(text, {});
  return `${time} ${process ? `${process} ` : ''}${stream}: ${spans.map((span) => span.text).join('')}`;
}

/** Lines of different containers interleave, so a style ends with its line. */
const Row = memo(function Row({ line, day, showsName }: { line: LogLine; day: string; showsName: boolean }) {
  const { time, stream, text, name, node, version, process, activationId } = line;
  const title = activationId ? `Activation ${activationId}` : `Version ${version} on ${node}`;
  const target = activationId ? links.activation(activationId) : links.logs({ name });
  const origin = showsName ? (
    <a className="log-origin" title={title} href={target}>
      {process ? `${name}[${process}]` : name}
    </a>
  ) : (
    !activationId && (
      <span className="log-origin muted" title={title}>
        {process} {node}
      </span>
    )
  );
  return (
    <>
      {day && <div className="log-day">{day}</div>}
      <Line line={{ stamp: time, stream, spans: parseAnsi(text, {}).spans }} origin={origin} />
    </>
  );
});
