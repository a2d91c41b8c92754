import { useQuery } from '@tanstack/react-query';

import { hasRollouts } from '../../api/rollouts';

/** Says what saving a change does to an app. */
export function RolloutHint({ app }: { app: string }) {
  const { data: isProbed } = useQuery({ queryKey: ['has-rollouts', app], queryFn: () => hasRollouts(app) });
  return isProbed === false
    ? "The app restarts with this change. It is not probed first until the cluster's upgrade is finalized."
    : 'The app restarts with this change. If it fails to start, the current version stays.';
}
