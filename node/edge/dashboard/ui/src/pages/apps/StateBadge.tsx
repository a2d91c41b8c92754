/** The state of a worker, a task, a scheduled run or a build. */
import { Badge, type Tone } from '../../components';

/** The other states are failures. */
const TONES: Record<string, Tone> = {
  queued: 'info',
  starting: 'info',
  running: 'success',
  succeeded: 'success',
  stopping: 'neutral',
  cancelled: 'neutral',
  skipped: 'neutral',
  retrying: 'warning',
  unknown: 'warning',
};

export function isFailure(state: string): boolean {
  return !(state in TONES);
}

export function StateBadge({ state }: { state: string }) {
  return <Badge tone={TONES[state] ?? 'danger'}>{state}</Badge>;
}
