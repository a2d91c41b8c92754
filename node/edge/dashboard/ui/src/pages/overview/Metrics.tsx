import type { ActivationStats, Figures } from '../../api/types';
import { Card, Notice, Plot, Stat, Stats, type Series } from '../../components';
import {
  formatCost,
  formatCount,
  formatDateTime,
  formatDuration,
  formatNumber,
  formatPercent,
  plural,
} from '../../format';

/** Totals and plots of rate, latency, errors, cold starts and cost. */
export function Metrics({ stats }: { stats: ActivationStats }) {
  const { total, buckets, prices } = stats;
  const isPriced = prices.perGbSecond > 0 || prices.perMillionActivations > 0;
  const minutes = (stats.upto - (stats.truncated ? stats.completeSince : stats.since)) / 60_000;
  const times = buckets.map((bucket) => bucket.start);
  const series = (
    label: string,
    tone: Series['tone'],
    shape: Series['shape'],
    value: (figures: Figures) => number | undefined,
  ): Series => ({
    label,
    tone,
    shape,
    values: buckets.map((bucket) => value(bucket) ?? null),
  });
  const plot = (
    title: string,
    unit: string,
    plotted: Series[],
    format?: (value: number) => string,
    height?: number,
  ) => (
    <Card title={title} actions={<span className="hint">{unit}</span>}>
      <Plot label={`${title}, ${unit}`} times={times} series={plotted} format={format} height={height} />
    </Card>
  );
  const perStep = stats.step === 60_000 ? 'per minute' : `per ${formatDuration(stats.step)}`;
  const perMinute = (count: number) => (count * 60_000) / stats.step;
  return (
    <>
      {stats.truncated && (
        <Notice>
          These figures cover the newest {plural(stats.records, 'record')}, since {formatDateTime(stats.completeSince)}.
        </Notice>
      )}
      {!stats.storesAllRecords && (
        <Notice>Not every activation of this namespace is stored. These figures count only those that are.</Notice>
      )}
      <Stats>
        <Stat
          label="Activations"
          value={formatCount(total.activations)}
          hint={`${formatNumber(total.activations / Math.max(minutes, 1 / 60))} per minute`}
        />
        <Stat
          label="Error rate"
          value={formatPercent(total.failures / total.activations)}
          hint={`${formatCount(total.failures)} failed`}
          tone={total.failures > 0 ? 'danger' : undefined}
        />
        <Stat
          label="Median duration"
          value={formatDuration(total.duration?.p50)}
          hint={`p99 ${formatDuration(total.duration?.p99)}`}
        />
        <Stat
          label="Cold starts"
          value={formatCount(total.coldStarts)}
          hint={`${formatPercent(total.coldStarts / total.activations)} of activations`}
        />
        {isPriced ? (
          <Stat
            label="Cost"
            value={formatCost(total.cost, prices.currency)}
            hint={`${formatNumber(total.gbSeconds)} GB-seconds`}
          />
        ) : (
          <Stat label="GB-seconds" value={formatNumber(total.gbSeconds)} hint="No price is configured" />
        )}
      </Stats>
      <div className="columns">
        {plot('Rate', 'activations per minute', [
          series('Succeeded', 'accent', 'bars', (figures) => perMinute(figures.activations - figures.failures)),
          series('Failed', 'danger', 'bars', (figures) => perMinute(figures.failures)),
        ])}
        {plot(
          'Latency',
          'duration percentiles',
          [
            series('p50', 'accent', 'area', (figures) => figures.duration?.p50),
            series('p95', 'info', 'line', (figures) => figures.duration?.p95),
            series('p99', 'warning', 'line', (figures) => figures.duration?.p99),
          ],
          formatDuration,
        )}
      </div>
      <div className="columns three">
        {plot(
          'Errors',
          perStep,
          [
            series('Application', 'warning', 'bars', (figures) => figures.applicationErrors),
            series('Developer', 'danger', 'bars', (figures) => figures.developerErrors),
            series('Internal', 'neutral', 'bars', (figures) => figures.internalErrors),
          ],
          formatNumber,
          120,
        )}
        {plot(
          'Cold starts',
          perStep,
          [series('Cold starts', 'info', 'bars', (figures) => figures.coldStarts)],
          formatNumber,
          120,
        )}
        {isPriced
          ? plot(
              'Cost',
              perStep,
              [series(prices.currency || 'Cost', 'success', 'area', (figures) => figures.cost)],
              (cost) => formatCost(cost),
              120,
            )
          : plot(
              'Usage',
              perStep,
              [series('GB-seconds', 'success', 'area', (figures) => figures.gbSeconds)],
              formatNumber,
              120,
            )}
      </div>
    </>
  );
}
