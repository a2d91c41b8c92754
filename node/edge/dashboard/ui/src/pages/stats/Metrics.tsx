import { useState, type ReactNode } from 'react';

import { Card, Plot, Stat, Stats } from '../../components';
import { formatCost, formatCount, formatLatency, formatNumber, formatPercent, plural } from '../../format';
import { links } from '../../links';
import { errorRate, errorsOf, type ActivationStats, type Scope } from './api';
import { useRange } from './period';
import { detailPlots, isPriced, mainPlots, type PlotSpec } from './plots';
import { StepDialog, type Step } from './StepDialog';

interface MetricsProps {
  stats: ActivationStats;
  scope: Scope;
  /** Tables that divide the totals. They follow the main plots. */
  children?: ReactNode;
}

/** Totals and plots. Each step of a plot leads to its calls and logs. */
export function Metrics({ stats, scope, children }: MetricsProps) {
  const [chosen, setChosen] = useState<Step>();
  const times = stats.buckets.map((bucket) => bucket.start);
  const plots = (specs: PlotSpec[], height: number) => (
    <div className="plots">
      {specs.map(({ title, unit, measures, format }) => (
        <Card key={title} title={title} actions={<span className="hint">{unit}</span>}>
          <Plot
            label={`${title}, ${unit}`}
            times={times}
            series={measures.map((it) => ({ ...it, values: stats.buckets.map((bucket) => it.value(bucket) ?? null) }))}
            format={format}
            height={height}
            onChoose={(since) => setChosen({ since, step: stats.step })}
          />
        </Card>
      ))}
    </div>
  );
  return (
    <>
      <Totals stats={stats} scope={scope} />
      {plots(mainPlots(stats, scope), 150)}
      <p className="hint">Choose a time in a plot to see its calls and logs.</p>
      {children}
      {plots(detailPlots(stats, scope), 120)}
      {chosen && <StepDialog {...chosen} scope={scope} onClose={() => setChosen(undefined)} />}
    </>
  );
}

function Totals({ stats, scope }: MetricsProps) {
  const { total, since, upto } = stats;
  const isApp = scope.type === 'app';
  const minutes = (upto - (stats.truncated ? stats.completeSince : since)) / 60_000;
  const errors = errorsOf(total);
  const failedCalls = links.failedCalls({ name: scope.name, range: useRange().value });
  return (
    <Stats>
      <Stat
        label={isApp ? 'Requests' : 'Calls'}
        value={formatCount(total.activations)}
        hint={`${formatNumber(total.activations / Math.max(minutes, 1 / 60))} per minute`}
      />
      <Stat
        label="Error rate"
        value={formatPercent(errorRate(total))}
        hint={errors > 0 ? <a href={failedCalls}>{plural(errors, 'error')}</a> : 'No errors'}
        tone={errors > 0 ? 'danger' : undefined}
      />
      <Stat
        label="Median duration"
        value={formatLatency(total.duration?.p50)}
        hint={`p99 ${formatLatency(total.duration?.p99)}`}
      />
      <Stat
        label="Cold starts"
        value={formatCount(total.coldStarts)}
        hint={`${formatPercent(total.coldStarts / total.activations)} of ${isApp ? 'requests' : 'calls'}`}
      />
      {!isApp && <Cost stats={stats} />}
    </Stats>
  );
}

function Cost({ stats }: { stats: ActivationStats }) {
  const usage = formatNumber(stats.total.gbSeconds);
  if (!isPriced(stats)) return <Stat label="GB-seconds" value={usage} hint="No price is configured" />;
  return <Stat label="Cost" value={formatCost(stats.total.cost, stats.prices.currency)} hint={`${usage} GB-seconds`} />;
}
