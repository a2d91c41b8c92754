import { Notice } from '../../components';
import { formatCount, plural } from '../../format';
import type { ActivationStats } from './api';

const MAX_NAMED = 3;
const REASONS: Record<string, string> = { 413: 'too large', 429: 'throttled', 503: 'unavailable' };

/** Names the web actions whose requests were refused. No other figure includes those. */
export function Refusals({ stats }: { stats?: ActivationStats }) {
  const refusals = stats?.refusals ?? [];
  if (refusals.length === 0) return null;
  const named = refusals.slice(0, MAX_NAMED).map(({ name, statuses }) => {
    const counts = Object.entries(statuses).map(([code, count]) => `${formatCount(count)} ${REASONS[code]} (${code})`);
    return `${name}: ${counts.join(', ')}.`;
  });
  const others = refusals.length - named.length;
  return (
    <Notice tone="warning">
      Requests were refused before they ran. {named.join(' ')}
      {others > 0 && ` So were those of ${plural(others, 'other action')}.`}
    </Notice>
  );
}
