/** The status of a built-in feed as text. */
import { Badge, type Tone } from '../../components';
import { formatBytes, formatCount, MISSING, plural } from '../../format';
import type { Feed } from './types';

const TONES: Record<string, Tone> = {
  active: 'success',
  connecting: 'info',
  paused: 'warning',
  retrying: 'danger',
  suspended: 'warning',
  unknown: 'warning',
};

export function FeedState({ feed }: { feed: Feed }) {
  // The node reports a paused schedule as a feed that its user has disabled.
  const state = feed.status.reason?.kind === 'USER' ? 'paused' : feed.status.state;
  return (
    <Badge tone={TONES[state]} dot>
      {state.charAt(0).toUpperCase() + state.slice(1)}
    </Badge>
  );
}

/** Each source counts its lag in its own unit. */
export function formatLag({ source, status: { lag } }: Feed): string {
  if (lag === undefined) return MISSING;
  if (source === 'postgres') return formatBytes(lag);
  const unit = { kafka: 'message', couchdb: 'change' }[source];
  return unit ? plural(lag, unit) : formatCount(lag);
}

/** Why the feed is not firing, or `undefined` if it is. */
export function stallReason({ source, status }: Feed): string | undefined {
  switch (status.state) {
    case 'retrying':
      return `The source failed and is being retried: ${status.lastError?.message ?? 'no cause was reported'}`;
    case 'paused':
      if (source === 'webhook' || source === 'github') return `It refuses deliveries: ${status.pauseReason ?? ''}`;
      return `Paused; the source keeps its events: ${status.pauseReason ?? 'no cause was reported'}`;
    case 'suspended':
      return 'The owner of the feed is blocked. It continues when an operator unblocks them.';
    case 'disabled':
      return status.reason?.message ?? 'The feed has ended.';
    case 'unknown':
      return 'The node that runs the feed did not answer. If it is down, the feed moves to another.';
    default:
      return undefined;
  }
}
