/** Decides which plots a set of statistics gets. */
import type { Series, Tone } from '../../components';
import { formatCost, formatCount, formatDuration } from '../../format';
import { errorsOf, type ActivationStats, type Figures, type Scope } from './api';

export interface PlotSpec {
  title: string;
  unit: string;
  measures: Measure[];
  format?: (value: number) => string;
}

interface Measure extends Omit<Series, 'values'> {
  value: (figures: Figures) => number | undefined;
}

const measure =
  (shape: Series['shape']) =>
  (label: string, tone: Tone, value: Measure['value']): Measure => ({ label, tone, shape, value });
const [bars, area, line] = [measure('bars'), measure('area'), measure('line')];

const ERRORS = bars('Errors', 'danger', errorsOf);
/** `applicationErrors` includes deliberate 4xx responses, which are no errors. */
const applicationErrorsOf = (it: Figures) => Math.min(it.applicationErrors, errorsOf(it) - it.internalErrors);
const ERROR_KINDS = [
  bars('Application', 'warning', applicationErrorsOf),
  // `developerErrors` would include cancellations, which are no errors.
  bars('Developer or 5xx', 'danger', (it) => errorsOf(it) - applicationErrorsOf(it) - it.internalErrors),
  bars('Internal', 'neutral', (it) => it.internalErrors),
];
const HTTP_TONES = { '1xx': 'neutral', '2xx': 'success', '3xx': 'info', '4xx': 'warning', '5xx': 'danger' } as const;
const HTTP_CLASSES = Object.entries(HTTP_TONES).map(([name, tone]) =>
  bars(name, tone, (it) => it.httpStatuses?.[name] ?? 0),
);

const percentiles = (member: 'duration' | 'wait') => [
  area('p50', 'accent', (it) => it[member]?.p50),
  line('p95', 'info', (it) => it[member]?.p95),
  line('p99', 'warning', (it) => it[member]?.p99),
];
const WAITING = { title: 'Waiting', unit: 'before the start', measures: percentiles('wait'), format: formatDuration };
const CPU = {
  title: 'CPU time',
  unit: 'per call, sampled',
  measures: [area('Mean', 'accent', (it) => it.cpu?.meanMs)],
  format: formatDuration,
};
const MEMORY = {
  title: 'Memory',
  unit: 'per container, sampled',
  measures: [area('Peak', 'info', ({ memory }) => (memory ? memory.peakBytes / 2 ** 20 : undefined))],
  format: (mebibytes: number) => `${formatCount(mebibytes)} MiB`,
};

const perStep = (step: number) => (step === 60_000 ? 'per minute' : `per ${formatDuration(step)}`);

export function isPriced({ prices }: ActivationStats): boolean {
  return prices.perGbSecond > 0 || prices.perMillionActivations > 0;
}

/** Traffic, errors and latency. */
export function mainPlots({ total, step }: ActivationStats, scope: Scope): PlotSpec[] {
  const isApp = scope.type === 'app';
  const succeeded = bars('Succeeded', 'accent', (it) => it.activations - errorsOf(it));
  const kinds = isApp ? [] : ERROR_KINDS.filter(({ value }) => value(total));
  return [
    { title: 'Rate', unit: `${isApp ? 'requests' : 'calls'} ${perStep(step)}`, measures: [succeeded, ERRORS] },
    { title: 'Errors', unit: perStep(step), measures: kinds.length > 0 ? kinds : [ERRORS] },
    { title: 'Latency', unit: 'duration percentiles', measures: percentiles('duration'), format: formatDuration },
  ];
}

/** Leaves out what was not measured. CPU time and memory say little about a mix of functions. */
export function detailPlots(stats: ActivationStats, scope: Scope): PlotSpec[] {
  const { total, step, prices } = stats;
  const unit = perStep(step);
  const cost = area(prices.currency || 'Cost', 'success', (it) => it.cost);
  const usage: PlotSpec = isPriced(stats)
    ? { title: 'Cost', unit, measures: [cost], format: (value) => formatCost(value) }
    : { title: 'Usage', unit, measures: [area('GB-seconds', 'success', (it) => it.gbSeconds)] };
  const plots = [
    { title: 'HTTP responses', unit, measures: HTTP_CLASSES.filter(({ value }) => value(total)) },
    WAITING,
    { title: 'Cold starts', unit, measures: [bars('Cold starts', 'info', (it) => it.coldStarts)] },
    ...(scope.name ? [CPU, MEMORY] : []),
    ...(scope.type === 'app' ? [] : [usage]),
  ];
  return plots.filter(({ measures }) => measures.some(({ value }) => value(total) !== undefined));
}
