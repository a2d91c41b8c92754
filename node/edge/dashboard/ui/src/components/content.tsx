/** The static parts of a page. */
import { Fragment, useEffect, type ReactNode } from 'react';

import { formatDate, formatDateTime, formatRelative, formatTime, MISSING } from '../format';
import { Store, useStore } from '../store';
import { CopyButton } from './Button';

export type Tone = 'neutral' | 'accent' | 'info' | 'success' | 'warning' | 'danger';

interface PageProps {
  title: string;
  description?: ReactNode;
  /** Links to the pages above this one. */
  parents?: { label: string; href: string }[];
  badges?: ReactNode;
  actions?: ReactNode;
  children?: ReactNode;
}

/** The root of every page. Its children are stacked. */
export function Page({ title, description, parents, badges, actions, children }: PageProps) {
  useEffect(() => {
    document.title = `${title} · Whisp`;
  }, [title]);
  return (
    <div className="page">
      <header className="page-header">
        <div className="page-heading">
          {parents && (
            <nav className="breadcrumbs" aria-label="Breadcrumbs">
              {parents.map(({ label, href }) => (
                <a key={href} href={href}>
                  {label}
                </a>
              ))}
            </nav>
          )}
          <div className="row">
            <h1>{title}</h1>
            {badges}
          </div>
          {description && <p className="muted">{description}</p>}
        </div>
        {actions && <div className="row">{actions}</div>}
      </header>
      {children}
    </div>
  );
}

interface CardProps {
  title?: string;
  actions?: ReactNode;
  /** No padding, for a table or text view that fills the card. */
  flush?: boolean;
  children?: ReactNode;
}

export function Card({ title, actions, flush, children }: CardProps) {
  return (
    <section className="card" aria-label={title}>
      {(title ?? actions) && (
        <div className="card-header">
          {title && <h2>{title}</h2>}
          {actions && <div className="row">{actions}</div>}
        </div>
      )}
      <div className={flush ? 'card-flush' : 'card-body'}>{children}</div>
    </section>
  );
}

export function Badge({ tone = 'neutral', dot, children }: { tone?: Tone; dot?: boolean; children: ReactNode }) {
  return <span className={`badge tone-${tone}${dot ? ' dot' : ''}`}>{children}</span>;
}

/** Labelled values. Those that are `undefined`, `null` or `false` are left out. */
export function Facts({ items }: { items: [label: string, value: ReactNode][] }) {
  return (
    <dl className="facts">
      {items
        .filter(([, value]) => value != null && value !== false)
        .map(([label, value]) => (
          <Fragment key={label}>
            <dt>{label}</dt>
            <dd>{value}</dd>
          </Fragment>
        ))}
    </dl>
  );
}

/** A row of `Stat`s. */
export function Stats({ children }: { children: ReactNode }) {
  return <dl className="stats">{children}</dl>;
}

export function Stat({ label, value, hint, tone }: { label: string; value: ReactNode; hint?: ReactNode; tone?: Tone }) {
  return (
    <div className="stat">
      <dt>{label}</dt>
      <dd className={tone ? `stat-value toned tone-${tone}` : 'stat-value'}>{value}</dd>
      {hint && <dd className="stat-hint">{hint}</dd>}
    </div>
  );
}

interface MeterProps {
  label: string;
  value: number;
  max: number;
  /** Shown beside the bar. */
  text?: string;
  tone?: Tone;
}

export function Meter({ label, value, max, text, tone = 'accent' }: MeterProps) {
  const percent = max > 0 ? Math.min(100, (100 * value) / max) : 0;
  return (
    <span
      className={`meter tone-${tone}`}
      role="meter"
      aria-label={label}
      aria-valuenow={percent}
      aria-valuetext={text}
    >
      <span className="meter-track">
        <span style={{ width: `${percent}%` }} />
      </span>
      {text}
    </span>
  );
}

const ticks = new Store(0);
setInterval(() => ticks.set(ticks.get() + 1), 10_000);

/** A time relative to now, with the exact time as its tooltip. */
export function Time({ ms }: { ms: number | null | undefined }) {
  useStore(ticks);
  const date = new Date(ms ?? NaN);
  if (ms == null || Number.isNaN(date.getTime())) return MISSING;
  return (
    <time dateTime={date.toISOString()} title={formatDateTime(ms)}>
      {formatRelative(ms, Date.now())}
    </time>
  );
}

/** A date and time for a table, where it takes two lines on narrow screens. */
export function Timestamp({ ms }: { ms: number }) {
  const date = new Date(ms);
  const isToday = date.toDateString() === new Date().toDateString();
  const [clock, ...zone] = formatTime(ms).split(' ');
  return (
    <time dateTime={date.toISOString()} title={formatDateTime(ms)}>
      <span className="day">{isToday ? 'Today' : formatDate(ms)},</span> {clock}{' '}
      <span className="zone">{zone.join(' ')}</span>
    </time>
  );
}

/** The widths of a column of timestamps, with room for the zone. */
export const TIMESTAMP_WIDTHS = { width: 240, narrowWidth: 116 };

/** An ID or URL with a button that copies it. */
export function Copyable({ text, label }: { text: string; label?: string }) {
  return (
    <span className="copyable">
      <code>{text}</code>
      <CopyButton text={text} label={label} />
    </span>
  );
}

/** A shell command to copy. Quote users' text in it with `shellWord`. */
export function Command({ children }: { children: string }) {
  return (
    <div className="command">
      <code>{children}</code>
      <CopyButton text={children} label="Copy command" />
    </div>
  );
}
