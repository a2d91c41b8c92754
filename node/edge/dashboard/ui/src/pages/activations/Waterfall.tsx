import { useQuery } from '@tanstack/react-query';

import { annotation } from '../../api/entities';
import { apiPath, hasStatus, request } from '../../api/http';
import type { Activation, ActivationSummary } from '../../api/types';
import { Card, Loaded } from '../../components';
import { formatDuration } from '../../format';
import { links } from '../../links';
import { lookUpId } from './lookup';
import { hasSteps, isActivationId, nameOf, statusOf, timeAnnotation } from './record';

const MAX_STEPS = 300;
/** For so long after a sequence has ended, a missing record of a step may still arrive. */
const SETTLING_MS = 30_000;

interface Step {
  id: string;
  depth: number;
  /** `undefined` if it has expired or was not stored. */
  record?: ActivationSummary;
}

/** The steps of a sequence or composition on a common time axis, with nested ones indented. */
export function Waterfall({ record }: { record: Activation }) {
  const query = useQuery({
    queryKey: ['steps', record.activationId],
    queryFn: ({ signal }) => loadSteps(record, 1, { left: MAX_STEPS }, signal),
    staleTime: SETTLING_MS,
    refetchInterval: ({ state }) =>
      Boolean(state.data?.some((step) => !step.record)) && Date.now() < endOf(record) + SETTLING_MS && 1000,
  });
  const legend = (
    <div className="legend">
      <span className="legend-item tone-neutral">Waiting</span>
      <span className="legend-item tone-info">Initializing</span>
      <span className="legend-item tone-success">Running</span>
    </div>
  );
  return (
    <Card title="Steps" actions={legend} flush>
      <Loaded query={query}>
        {(steps) => <Chart steps={[{ id: record.activationId, depth: 0, record }, ...steps]} />}
      </Loaded>
    </Card>
  );
}

function Chart({ steps }: { steps: Step[] }) {
  const records = steps.flatMap((step) => step.record ?? []);
  // Steps may run on nodes whose clocks differ, so the axis covers all of them and not only the sequence.
  const origin = Math.min(...records.map((record) => record.start));
  const span = Math.max(1, Math.max(...records.map(endOf)) - origin);
  const bar = (from: number, to: number) => {
    const start = Math.max(from, origin);
    return { left: `${(100 * (start - origin)) / span}%`, width: `${(100 * (to - start)) / span}%` };
  };
  return (
    <div className="waterfall">
      <div className="step axis" aria-hidden="true">
        <span />
        <span className="step-ticks">
          {[0, 0.5, 1].map((part) => (
            <span key={part}>{formatDuration(span * part)}</span>
          ))}
        </span>
      </div>
      <ol aria-label="Steps">
        {steps.map(({ id, depth, record }) => {
          const indent = { paddingLeft: Math.min(depth, 6) * 14 };
          if (!record) {
            return (
              <li key={id} className="step muted">
                <span className="mono truncate" style={indent}>
                  {id}
                </span>
                <span>No record</span>
              </li>
            );
          }
          const { start } = record;
          const { label, tone } = statusOf(record);
          const wait = hasSteps(record) ? 0 : (timeAnnotation(record, 'waitTime') ?? 0);
          const init = timeAnnotation(record, 'initTime') ?? 0;
          const detail = `${label}. Started after ${formatDuration(start - origin)}, waited ${formatDuration(wait)}, initialized in ${formatDuration(init)}.`;
          return (
            <li key={id}>
              <a className="step" href={links.activation(id)} title={detail}>
                <span className="truncate" style={indent}>
                  {nameOf(record)} {tone !== 'success' && <small className={`toned tone-${tone}`}>{label}</small>}
                </span>
                <span className="step-track" role="img" aria-label={detail}>
                  {wait > 0 && <span className="step-bar waiting tone-neutral" style={bar(start - wait, start)} />}
                  {init > 0 && <span className="step-bar tone-info" style={bar(start, start + init)} />}
                  <span
                    className={`step-bar tone-${tone}${hasSteps(record) ? ' parent' : ''}`}
                    style={bar(start + init, endOf(record))}
                  />
                </span>
                <span className="step-duration">{formatDuration(endOf(record) - start)}</span>
              </a>
            </li>
          );
        })}
      </ol>
      {steps.length > MAX_STEPS && (
        <p className="card-footer">At most {MAX_STEPS} steps are shown. Open a nested step to see its own.</p>
      )}
    </div>
  );
}

function endOf(record: ActivationSummary): number {
  return record.end ?? record.start;
}

/** Reads steps by the IDs in the parent's logs, which gives their order and reveals missing records. */
async function loadSteps(
  parent: Activation,
  depth: number,
  budget: { left: number },
  signal: AbortSignal,
): Promise<Step[]> {
  const ids = parent.logs.filter(isActivationId).slice(0, budget.left);
  budget.left -= ids.length;
  const subtrees = ids.map(async (id): Promise<Step[]> => {
    const record = await request<Activation>('GET', apiPath('activations', id), { signal }).catch((error: unknown) => {
      if (hasStatus(error, 404)) return undefined;
      throw error;
    });
    const nested = record && hasSteps(record) ? await loadSteps(record, depth + 1, budget, signal) : [];
    // Logs and results can be megabytes, and the chart needs neither.
    const brief = record && { ...record, logs: [], response: { ...record.response, result: undefined } };
    const failed = record ? await loadEarlierAttempts(record, depth, budget, signal) : [];
    return [...failed, { id, depth, record: brief }, ...nested];
  });
  return (await Promise.all(subtrees)).flat();
}

/** A parent's logs name only the last attempt of each step. */
async function loadEarlierAttempts(
  last: Activation,
  depth: number,
  budget: { left: number },
  signal: AbortSignal,
): Promise<Step[]> {
  if (annotation(last, 'retryOf') === undefined) return [];
  const { attempts } = await lookUpId(last.activationId, signal);
  const earlier = attempts.filter(({ activationId }) => activationId !== last.activationId).slice(0, budget.left);
  budget.left -= earlier.length;
  return earlier.map((record) => ({ id: record.activationId, depth, record }));
}
