/** What an activation record says about itself. */
import { annotation, nameWithin, textAnnotation } from '../../api/entities';
import type { Activation, ActivationSummary } from '../../api/types';
import { Badge, type Tone } from '../../components';

/** By status code. */
export const STATUSES: { filter: string; text: string; label: string; tone: Tone }[] = [
  { filter: 'success', text: 'success', label: 'Success', tone: 'success' },
  { filter: 'application_error', text: 'application error', label: 'Application error', tone: 'warning' },
  { filter: 'developer_error', text: 'action developer error', label: 'Developer error', tone: 'danger' },
  { filter: 'internal_error', text: 'whisk internal error', label: 'Internal error', tone: 'danger' },
];

export function isActivationId(text: string): boolean {
  return /^[0-9a-f]{32}$/.test(text);
}

/** Summaries have a status code, and full records a status text. */
export function statusOf(record: ActivationSummary | Activation): { label: string; tone: Tone } {
  if (annotation(record, 'cancelled') === true) return { label: 'Cancelled', tone: 'neutral' };
  const found =
    'response' in record
      ? STATUSES.find(({ text }) => text === record.response.status)
      : STATUSES[record.statusCode ?? 0];
  const http = httpStatusOf(record) ?? 0;
  const isUnsent = http >= 500 || annotation(record, 'webError') !== undefined;
  if (isUnsent && found?.tone === 'success') return { label: `HTTP ${http}`, tone: 'danger' };
  // A failed request with a good status was cut off, so its outcome says more.
  const isCutOff = http < 400 && found?.tone !== 'success';
  if (requestOf(record) && found && !isCutOff) return { label: `HTTP ${http}`, tone: found.tone };
  if (!isTrigger(record)) return found ?? { label: 'Unknown', tone: 'neutral' };
  if (annotation(record, 'skipped') === true) return { label: 'Skipped', tone: 'neutral' };
  if (annotation(record, 'refusedRules') !== undefined && found?.tone === 'success') {
    return { label: 'Event dropped', tone: 'danger' };
  }
  // A feed reports lost events as a failed fire, which only the full record shows.
  return found?.tone === 'success' ? { label: 'Fired', tone: 'neutral' } : { label: 'Failed', tone: 'danger' };
}

export function StatusBadge({ record }: { record: ActivationSummary }) {
  const { label, tone } = statusOf(record);
  return (
    <Badge tone={tone} dot>
      {label}
    </Badge>
  );
}

export function isTrigger(record: ActivationSummary): boolean {
  return annotation(record, 'path') === undefined;
}

/** Sequences and compositions, whose logs are the IDs of their steps. */
export function hasSteps(record: ActivationSummary): boolean {
  return annotation(record, 'kind') === 'sequence';
}

/** Only the record of a request to an app has one. */
export function requestOf(record: ActivationSummary) {
  return annotation(record, 'request') as { method: string; path: string; statusCode: number } | undefined;
}

/** What a call through the web, the gateway or an app's host answered. */
export function httpStatusOf(record: ActivationSummary): number | undefined {
  const status = annotation(record, 'httpStatus');
  return typeof status === 'number' ? status : requestOf(record)?.statusCode;
}

/** What an app did: `GET /cart`, or `Task schedule.report`. */
export function appWorkOf(record: ActivationSummary): string | undefined {
  const request = requestOf(record);
  const task = annotation(record, 'task') as { process: string } | undefined;
  return request ? `${request.method} ${request.path}` : task && `Task ${task.process}`;
}

export function kindOf(record: ActivationSummary): string {
  if (isTrigger(record)) return 'trigger';
  if (appWorkOf(record)) return 'app';
  return annotation(record, 'conductor') === true ? 'composition' : (textAnnotation(record, 'kind') ?? 'unknown');
}

export function timeAnnotation(record: ActivationSummary, key: 'initTime' | 'waitTime'): number | undefined {
  const value = annotation(record, key);
  return typeof value === 'number' ? value : undefined;
}

/** The name by which it was invoked: `demo/hello`, or `/other/demo/hello` for an action of another namespace. */
export function nameOf(record: ActivationSummary): string {
  const binding = textAnnotation(record, 'binding');
  const path = binding ? `${binding}/${record.name}` : textAnnotation(record, 'path');
  return path ? (nameWithin(record.namespace, path) ?? `/${path}`) : record.name;
}
