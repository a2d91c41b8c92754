import { annotation } from '../../api/entities';
import type { Activation } from '../../api/types';
import { Stat, Stats, type Tone } from '../../components';
import { formatBytes, formatCount } from '../../format';

interface Stream {
  bytes: number;
  chunks: number;
  ended: string;
  killed?: boolean;
}

const ENDINGS: Record<string, { label: string; hint: string; tone?: Tone } | undefined> = {
  completed: { label: 'Completed', hint: 'The action ended its body', tone: 'success' },
  disconnected: { label: 'Disconnected', hint: 'The client left, or wanted no body' },
  failed: { label: 'Failed', hint: 'The body is incomplete', tone: 'danger' },
  timed_out: { label: 'Timed out', hint: 'The body is incomplete', tone: 'danger' },
};

/** The totals of a streamed body, and how it ended. Nothing for other activations. */
export function StreamStats({ record }: { record: Activation }) {
  const stream = annotation(record, 'stream') as Stream | undefined;
  const ending = stream && ENDINGS[stream.ended];
  if (!stream || !ending) return null;
  return (
    <Stats>
      <Stat
        label="Stream"
        value={ending.label}
        tone={stream.killed ? 'warning' : ending.tone}
        hint={stream.killed ? 'The action did not stop, so its container was destroyed' : ending.hint}
      />
      <Stat label="Streamed" value={formatBytes(stream.bytes)} hint="Read from the action" />
      <Stat label="Chunks" value={formatCount(stream.chunks)} />
    </Stats>
  );
}
