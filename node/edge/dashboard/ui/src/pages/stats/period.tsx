/** The period that a page covers, which is kept in its URL. */
import { useState } from 'react';

import { noCheck } from '../../api/dependents';
import { FormDialog, Segmented, Select, TextField } from '../../components';
import { formatPeriod } from '../../format';
import { setQueryParams, useQueryParam, useRoute } from '../../router';

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;

/** Periods that end now. Each step is a multiple of one that the cluster keeps for the whole span. */
const RANGES = [
  { value: '15m', label: '15 min', span: 15 * MINUTE, step: MINUTE, reload: 5000 },
  { value: '1h', label: '1 h', span: HOUR, step: MINUTE, reload: 5000 },
  { value: '6h', label: '6 h', span: 6 * HOUR, step: 5 * MINUTE, reload: 30_000 },
  { value: '24h', label: '24 h', span: DAY, step: 20 * MINUTE, reload: MINUTE },
  { value: '7d', label: '7 d', span: 7 * DAY, step: 3 * HOUR, reload: MINUTE },
  { value: '30d', label: '30 d', span: 30 * DAY, step: 12 * HOUR, reload: MINUTE },
] as const;
export const LAST_HOUR = RANGES[1];
export type Range = (typeof RANGES)[number];

/** The shortest range that includes `time`. */
export function rangeBackTo(time: number): Range | undefined {
  return RANGES.find(({ span }) => Date.now() - span <= time);
}

/** The period of plots and figures. */
export function useRange(): Range {
  return usePeriod()?.range ?? LAST_HOUR;
}

export function RangePicker() {
  const [, setRange] = useQueryParam('range', LAST_HOUR.value);
  return <Segmented label="Period" options={RANGES} value={useRange().value} onChange={setRange} />;
}

/** Both are inclusive. */
interface Bounds {
  since: number;
  upto: number;
}

/** The period of a list. Fixed bounds take precedence over a range. */
export interface Period {
  range?: Range;
  fixed?: Bounds;
}

export const ANY_TIME = { range: '', since: '', upto: '' };

export function usePeriod(): Period | undefined {
  const { query } = useRoute();
  const range = RANGES.find(({ value }) => value === query.get('range'));
  const [since, upto] = [query.get('since'), query.get('upto')];
  const isFixed = [since, upto].every((text) => /^\d{1,14}$/.test(text ?? ''));
  const fixed = isFixed ? { since: Number(since), upto: Number(upto) } : undefined;
  return (range ?? fixed) && { range, fixed };
}

/** The parameters of a request that is sent now. */
export function boundsOf({ range, fixed }: Period = {}): Partial<Bounds> {
  return fixed ?? { since: range && Date.now() - range.span };
}

export function PeriodFilter() {
  const { range, fixed } = usePeriod() ?? {};
  const [isEditing, setEditing] = useState(false);
  const options = [
    { value: '', label: 'Any time' },
    ...RANGES.map(({ value, label }) => ({ value, label: `Last ${label}` })),
    ...(fixed ? [{ value: 'fixed', label: formatPeriod(fixed.since, fixed.upto + 1) }] : []),
    { value: 'edit', label: 'Other period…' },
  ];
  function choose(value: string) {
    if (value === 'edit') setEditing(true);
    else if (value !== 'fixed') setQueryParams({ ...ANY_TIME, range: value });
  }
  const value = fixed ? 'fixed' : (range?.value ?? '');
  return (
    <>
      <Select label="Period" hideLabel options={options} value={value} onChange={choose} />
      {isEditing && <PeriodDialog bounds={fixed} onClose={() => setEditing(false)} />}
    </>
  );
}

function PeriodDialog({ bounds, onClose }: { bounds?: Bounds; onClose: () => void }) {
  const [from, setFrom] = useState(() => localTime(bounds?.since ?? Date.now() - HOUR));
  const [until, setUntil] = useState(() => localTime(bounds ? bounds.upto + 1 : Date.now() + MINUTE));
  const [since, end] = [Date.parse(from), Date.parse(until)];
  const apply = () => Promise.resolve(setQueryParams({ range: '', since, upto: end - 1 }));
  return (
    <FormDialog
      check={noCheck('It changes only what the page shows.')}
      title="Choose a period"
      submitLabel="Apply"
      onSubmit={apply}
      onClose={onClose}
    >
      <TextField
        label="From"
        type="datetime-local"
        autoFocus
        value={from}
        onChange={setFrom}
        validate={() => timeProblem(since)}
      />
      <TextField
        label="Until"
        type="datetime-local"
        description="Both are in this browser's time zone."
        value={until}
        onChange={setUntil}
        validate={() => timeProblem(end) ?? (end <= since ? 'Enter a time after the start.' : undefined)}
      />
    </FormDialog>
  );
}

function timeProblem(ms: number): string | undefined {
  return ms >= 0 && ms < Date.UTC(3000) ? undefined : 'Enter a date and a time in the years 1970 to 2999.';
}

/** The value of a `datetime-local` input. */
function localTime(ms: number): string {
  return new Date(ms - new Date(ms).getTimezoneOffset() * MINUTE).toISOString().slice(0, 16);
}
