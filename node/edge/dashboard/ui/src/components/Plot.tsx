import { useEffect, useRef, useState, type KeyboardEvent, type MouseEvent } from 'react';
import uPlot from 'uplot';

import { formatDateTime, formatNumber, MISSING } from '../format';
import { useColorScheme } from '../shell/theme';
import type { Tone } from './content';

const FONT = '11px Inter, system-ui, sans-serif';
/** How far beside a value, in pixels, the pointer still selects it. A bar can be much thinner than a finger. */
const SNAP_DISTANCE = 12;
/** Tick spacings for counts, which have no fractions. */
const WHOLE_STEPS = Array.from({ length: 12 }, (_, power) => [1, 2, 5].map((step) => step * 10 ** power)).flat();
/** uPlot's tick formats: the least spacing in milliseconds, then the template. */
const TIME_FORMATS = [
  [86_400_000, '{MMM} {D}'],
  [60_000, '{HH}:{mm}'],
  [1, '{HH}:{mm}:{ss}'],
];

export interface Series {
  label: string;
  /** One for each time; `null` is a gap. */
  values: (number | null)[];
  tone: Tone;
  /** Bars are stacked. The default is a line. */
  shape?: 'line' | 'area' | 'bars';
}

interface PlotProps {
  /** What is plotted, for screen readers. */
  label: string;
  /** In milliseconds, ascending. */
  times: number[];
  series: Series[];
  format?: (value: number) => string;
  height?: number;
  /** Receives the time that was chosen with a click or Enter. */
  onChoose?: (time: number) => void;
}

/** A time series plot. The legend shows the values under the pointer, or at the time chosen with the arrow keys. */
export function Plot({ label, times, series, format = formatNumber, height = 170, onChoose }: PlotProps) {
  const host = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(undefined);
  const [index, setIndex] = useState<number | null>(null);
  const scheme = useColorScheme();
  const latest = useRef({ series, format });
  useEffect(() => {
    latest.current = { series, format };
  });

  // uPlot cannot change its series or colors, so it is rebuilt when they change.
  const structure = JSON.stringify(series.map(({ tone, shape }) => [tone, shape]));
  useEffect(() => {
    const element = host.current!;
    const options = optionsFor(element, latest.current.series, (value) => latest.current.format(value));
    const hooks = { setCursor: [(self: uPlot) => setIndex(self.cursor.idx ?? null)] };
    const data: uPlot.AlignedData = [[], ...latest.current.series.map(() => [])];
    const created = new uPlot({ ...options, width: element.clientWidth, height, hooks }, data, element);
    const observer = new ResizeObserver(() => created.setSize({ width: element.clientWidth, height }));
    observer.observe(element);
    plot.current = created;
    return () => {
      observer.disconnect();
      created.destroy();
    };
  }, [structure, scheme, height]);
  useEffect(() => {
    plot.current?.setData([times, ...stacked(series).reverse()]);
  }, [times, series, scheme, height]);

  const time = index === null ? undefined : times[index];

  function onClick({ clientX }: MouseEvent) {
    const self = plot.current!;
    const left = clientX - self.over.getBoundingClientRect().left;
    const distance = (to: number) => Math.abs(self.valToPos(to, 'x') - left);
    const near = times.filter((it, at) => distance(it) <= SNAP_DISTANCE && series.some(({ values }) => values[at]));
    const chosen = near.sort((a, b) => distance(a) - distance(b))[0] ?? times[self.posToIdx(left)];
    if (chosen !== undefined) onChoose?.(chosen);
  }

  function onKeyDown(event: KeyboardEvent) {
    if (event.key === 'Enter' && time !== undefined) {
      event.preventDefault();
      onChoose?.(time);
      return;
    }
    const last = times.length - 1;
    const targets: Record<string, number> = {
      ArrowLeft: (index ?? last + 1) - 1,
      ArrowRight: (index ?? last) + 1,
      Home: 0,
      End: last,
    };
    const target = times[Math.max(0, Math.min(last, targets[event.key] ?? NaN))];
    if (target === undefined) return;
    event.preventDefault();
    plot.current?.setCursor({ left: plot.current.valToPos(target, 'x'), top: 0 });
  }

  return (
    <figure
      className={onChoose ? 'plot choosable' : 'plot'}
      aria-label={label}
      tabIndex={0}
      onKeyDown={onKeyDown}
      onBlur={() => plot.current?.setCursor({ left: -10, top: -10 })}
    >
      <div ref={host} className="plot-canvas" style={{ height }} aria-hidden="true" onClick={onClick} />
      <figcaption className="legend">
        {series.map(({ label, tone, values }) => {
          const value = values[index ?? -1];
          return (
            <span key={label} className={`legend-item tone-${tone}`}>
              {label}
              {time !== undefined && <strong>{value == null ? MISSING : format(value)}</strong>}
            </span>
          );
        })}
        {time !== undefined && <span className="legend-time">{formatDateTime(time)}</span>}
      </figcaption>
    </figure>
  );
}

/** Raises each series of bars by those before it. They are drawn in reverse, so the lower ones cover the higher. */
function stacked(series: Series[]): (number | null)[][] {
  const sums: number[] = [];
  return series.map(({ shape, values }) =>
    shape === 'bars'
      ? values.map((value, index) => (value ? (sums[index] = (sums[index] ?? 0) + value) : null))
      : values,
  );
}

function optionsFor(
  element: HTMLElement,
  series: Series[],
  format: (value: number) => string,
): Omit<uPlot.Options, 'width' | 'height'> {
  // A canvas cannot use CSS variables, so the browser resolves them on the element.
  const color = (variable: string) => {
    element.style.color = `var(--${variable})`;
    return getComputedStyle(element).color;
  };
  const axis = { font: FONT, stroke: color('muted'), ticks: { show: false } };
  const isWhole = (self: uPlot) =>
    self.data
      .slice(1)
      .every((values) => Array.from<number | null | undefined>(values).every((value) => Number.isInteger(value ?? 0)));
  return {
    ms: 1,
    padding: [8, 16, 0, 0],
    legend: { show: false },
    // By default, uPlot swallows a click during which the pointer has moved.
    cursor: { y: false, drag: { x: false, y: false, click: () => undefined }, points: { show: false } },
    scales: {
      // Half a step of margin keeps the first and last bar whole.
      x: {
        range: (self, min, max) => {
          const margin = (max - min) / Math.max(1, self.data[0].length - 1) / 2 || 30_000;
          return min == null ? [null, null] : [min - margin, max + margin];
        },
      },
      y: { range: (_self, _min, max) => [0, max > 0 ? max * 1.1 : 1] },
    },
    axes: [
      { ...axis, size: 26, space: 56, grid: { show: false }, values: TIME_FORMATS },
      {
        ...axis,
        space: 32,
        grid: { stroke: color('border'), width: 1 },
        incrs: (self) => (isWhole(self) ? WHOLE_STEPS : [...WHOLE_STEPS.map((step) => step / 1e12), ...WHOLE_STEPS]),
        values: (_self, ticks) => ticks.map(format),
        size: (_self, labels) => 14 + 6.2 * Math.max(3, ...(labels ?? []).map((text) => text.length)),
      },
    ],
    series: [{}, ...series.map(({ tone, shape }) => seriesOptions(shape, color(`plot-${tone}`))).reverse()],
  };
}

function seriesOptions(shape: Series['shape'], color: string): uPlot.Series {
  if (shape === 'bars') {
    return { fill: color, width: 0, points: { show: false }, paths: uPlot.paths.bars?.({ size: [0.7, 28] }) };
  }
  // A value between two gaps has no line, so it is marked with a point.
  const isolated = (self: uPlot, position: number) => {
    const values = self.data[position] ?? [];
    return Array.from(values.keys()).filter(
      (at) => values[at] != null && values[at - 1] == null && values[at + 1] == null,
    );
  };
  return {
    stroke: color,
    width: 1.75,
    fill: shape === 'area' ? color.replace('rgb(', 'rgba(').replace(')', ', 0.14)') : undefined,
    points: { show: true, size: 5, fill: color, filter: isolated },
  };
}
