import { Card, Plot } from '../../components';
import { formatCount } from '../../format';
import { useStore } from '../../store';
import { history, POLL_INTERVAL_MS, sum, type Sample } from './overview';

/** A longer pause between two samples, as when the tab was hidden, is drawn as a gap. */
const MAX_PAUSE_MS = 5 * POLL_INTERVAL_MS;
/** The time axis is at least this long, so that the first samples are not stretched across the plot. */
const MIN_RANGE_MS = 60_000;

/** Plots the load of the node with the ID `only`, or of all nodes. */
export function Load({ only }: { only?: number }) {
  const samples = withGaps(useStore(history));
  const times = samples.map((sample) => sample.time);
  const values = (value: (node: Sample['nodes'][number]) => number) =>
    samples.map(({ nodes }) => {
      const selected = nodes.filter((node) => only === undefined || node.id === only);
      return selected.length > 0 ? sum(selected, value) : null;
    });
  return (
    <>
      <div className="columns">
        <Card title="Activations">
          <Plot
            label="Running and queued activations"
            times={times}
            series={[
              { label: 'Running', values: values((node) => node.running), tone: 'accent', shape: 'area' },
              { label: 'Queued', values: values((node) => node.queued), tone: 'warning' },
            ]}
          />
        </Card>
        <Card title="Container memory">
          <Plot
            label="Memory reserved by containers"
            times={times}
            format={(mebibytes) => `${formatCount(mebibytes)} MiB`}
            series={[
              { label: 'Reserved', values: values((node) => node.memoryUsed / 2 ** 20), tone: 'info', shape: 'area' },
              { label: 'Of that, idle', values: values((node) => node.memoryIdle / 2 ** 20), tone: 'neutral' },
            ]}
          />
        </Card>
      </div>
      <p className="hint">Sampled while this page is open, for up to ten minutes.</p>
    </>
  );
}

function withGaps(samples: Sample[]): Sample[] {
  const start = (samples.at(-1)?.time ?? 0) - MIN_RANGE_MS;
  return samples.flatMap((sample, index) => {
    const previous = samples[index - 1];
    if (!previous) return sample.time > start ? [{ time: start, nodes: [] }, sample] : [sample];
    return sample.time - previous.time > MAX_PAUSE_MS ? [{ time: previous.time + 1, nodes: [] }, sample] : [sample];
  });
}
