import { Notice } from '../../components';
import { formatCount, formatDateTime, plural } from '../../format';
import { MAX_ENTRIES, OTHER, type ActivationStats } from './api';

/** Says which calls the figures can miss. Every page with figures shows it. */
export function Coverage({ stats }: { stats?: ActivationStats }) {
  if (!stats) return null;
  const { source, countedSince, truncated, records, completeSince, actions } = stats;
  const recorded = countedSince ? `Figures before ${formatDateTime(countedSince)}` : 'These figures';
  const gaps = [
    source !== 'counts' && `${recorded} come from stored records, so they miss the calls that have none.`,
    truncated && `Only the newest ${plural(records, 'record')} were read, back to ${formatDateTime(completeSince)}.`,
    actions.length >= MAX_ENTRIES && `Only the ${formatCount(MAX_ENTRIES)} busiest actions have their own figures.`,
    stats.overflowed && `More functions were called than the cluster counts by name. The rest appear as ${OTHER}.`,
  ].filter(Boolean);
  return gaps.length > 0 && <Notice>{gaps.join(' ')}</Notice>;
}
