/** Numbers and times as text. A missing value is shown as a dash. */

type Figure = number | null | undefined;

export const MISSING = '–';
const whole = new Intl.NumberFormat('en-US', { maximumFractionDigits: 0 });
const threeDigits = new Intl.NumberFormat('en-US', { maximumSignificantDigits: 3 });
const compact = new Intl.NumberFormat('en-US', { notation: 'compact', maximumSignificantDigits: 3 });
const clock = {
  hour: '2-digit',
  minute: '2-digit',
  second: '2-digit',
  hourCycle: 'h23',
  timeZoneName: 'short',
} as const;
const time = new Intl.DateTimeFormat('en-US', clock);
const logTime = new Intl.DateTimeFormat('en-US', { ...clock, fractionalSecondDigits: 3 });
const day = { year: 'numeric', month: 'short', day: 'numeric' } as const;
const date = new Intl.DateTimeFormat('en-US', day);
const dateTime = new Intl.DateTimeFormat('en-US', { ...day, ...clock });
const minute = new Intl.DateTimeFormat('en-US', { ...day, ...clock, year: undefined, second: undefined });

/** `12,345` */
export function formatCount(value: Figure): string {
  return value == null ? MISSING : whole.format(value);
}

/** `0.25`, `12.3K` */
export function formatNumber(value: Figure): string {
  return value == null ? MISSING : compact.format(value);
}

/** `1 action`, `2 actions` */
export function plural(count: number, noun: string, nouns = `${noun}s`): string {
  return `${formatCount(count)} ${count === 1 ? noun : nouns}`;
}

/** `0.125` is `12.5%`. */
export function formatPercent(ratio: Figure): string {
  return ratio == null || !Number.isFinite(ratio) ? MISSING : `${threeDigits.format(ratio * 100)}%`;
}

export function formatDuration(ms: Figure): string {
  if (ms == null) return MISSING;
  if (ms < 1000) return `${threeDigits.format(ms)} ms`;
  if (ms < 60_000) return `${threeDigits.format(ms / 1000)} s`;
  if (ms < 3_600_000) return `${threeDigits.format(ms / 60_000)} min`;
  if (ms < 86_400_000) return `${threeDigits.format(ms / 3_600_000)} h`;
  return `${threeDigits.format(ms / 86_400_000)} d`;
}

/** For percentiles, which are whole milliseconds. */
export function formatLatency(ms: Figure): string {
  return ms === 0 ? '< 1 ms' : formatDuration(ms);
}

export function formatBytes(bytes: Figure): string {
  if (bytes == null) return MISSING;
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), units.length - 1);
  const value = bytes / 1024 ** power;
  return `${(value < 100 ? threeDigits : whole).format(value)} ${units[power]}`;
}

/** The currency is free text from the node's configuration, so it is appended, not interpreted. */
export function formatCost(cost: Figure, currency = ''): string {
  if (cost == null) return MISSING;
  const digits = cost < 1 ? { maximumSignificantDigits: 3 } : { minimumFractionDigits: 2, maximumFractionDigits: 2 };
  return `${cost.toLocaleString('en-US', digits)} ${currency}`.trim();
}

/** `14:03:59 UTC`, in the browser's time zone. */
export function formatTime(ms: number): string {
  return time.format(ms);
}

/** `14:03:59.250 UTC`, for the lines of a log. */
export function formatLogTime(ms: number): string {
  return logTime.format(ms);
}

/** `Jan 5, 2026`, in the browser's time zone. */
export function formatDate(ms: number): string {
  return date.format(ms);
}

/** `Jan 5, 2026, 14:03:59 UTC`, in the browser's time zone. */
export function formatDateTime(ms: number): string {
  return dateTime.format(ms);
}

/** `Jan 5, 14:03 – 14:04 UTC`, in the browser's time zone. */
export function formatPeriod(start: number, end: number): string {
  return minute.formatRange(start, end);
}

/** `5 min ago`, `in 2 h` */
export function formatRelative(ms: number, now: number): string {
  const seconds = Math.abs(now - ms) / 1000;
  if (seconds < 10) return 'just now';
  const [size, unit] =
    seconds < 60 ? [1, 's'] : seconds < 3600 ? [60, 'min'] : seconds < 86_400 ? [3600, 'h'] : [86_400, 'd'];
  const span = `${Math.floor(seconds / size)} ${unit}`;
  return ms < now ? `${span} ago` : `in ${span}`;
}

/** One argument of a shell command that the user may copy. */
export function shellWord(text: string): string {
  return /^[\w@./:=-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`;
}
