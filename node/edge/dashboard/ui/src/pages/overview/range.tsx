/** The period that the plots cover, which ends now. */
import { keepPreviousData, useQuery } from '@tanstack/react-query';

import { apiPath, request } from '../../api/http';
import type { ActivationStats } from '../../api/types';
import { Segmented } from '../../components';
import { useQueryParam } from '../../router';

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;

/** A reload reads every record in the period, so longer periods are reloaded less often. */
export const RANGES = [
  { value: '15m', label: '15 min', span: 15 * MINUTE, step: MINUTE / 4, reload: 5000 },
  { value: '1h', label: '1 h', span: HOUR, step: MINUTE, reload: 5000 },
  { value: '6h', label: '6 h', span: 6 * HOUR, step: 5 * MINUTE, reload: 30_000 },
  { value: '24h', label: '24 h', span: 24 * HOUR, step: 20 * MINUTE, reload: MINUTE },
  { value: '7d', label: '7 d', span: 168 * HOUR, step: 3 * HOUR, reload: MINUTE },
] as const;
const DEFAULT_RANGE = RANGES[1];

export function useRange() {
  const [value, setRange] = useQueryParam('range', DEFAULT_RANGE.value);
  return { range: RANGES.find((range) => range.value === value) ?? DEFAULT_RANGE, setRange };
}

export function RangePicker() {
  const { range, setRange } = useRange();
  return <Segmented label="Period" options={RANGES} value={range.value} onChange={setRange} />;
}

/** The statistics of one action, or of the namespace. */
export function useStats(name?: string) {
  const { span, step, reload } = useRange().range;
  return useQuery({
    queryKey: ['stats', name, span],
    queryFn: ({ signal }) =>
      request<ActivationStats>('GET', apiPath('activationstats'), {
        query: { name, step, since: Date.now() - span },
        signal,
      }),
    refetchInterval: reload,
    placeholderData: keepPreviousData,
  });
}
