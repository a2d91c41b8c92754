/** A dead letter, and the links between the attempts of retried work. */
import { annotation, textAnnotation } from '../../api/entities';
import type { ActivationSummary } from '../../api/types';
import { Card, Facts } from '../../components';
import { links } from '../../links';

export interface DeadLetter {
  activationId: string;
  action: string;
  attempts: number;
  lastAttempt: string;
  cause?: string;
  fire?: string;
  redriveOf?: string;
  failed: number;
  /** The work had no retries, so its letter expires with the records. */
  expires?: boolean;
  status: string;
  error: string;
  size: number;
  payload?: unknown;
  payloadOmitted?: 'large' | 'unreadable';
}

/** `undefined` without an ID, so that `Facts` leaves the item out. */
export function idLink(id: string | undefined, target: (id: string) => string = links.activation) {
  return id === undefined ? undefined : (
    <a href={target(id)}>
      <code>{id}</code>
    </a>
  );
}

/** Shown on the page of an activation that has a retry policy or a dead letter. */
export function Attempts({ record }: { record: ActivationSummary }) {
  const attempt = annotation(record, 'attempt');
  const letter = textAnnotation(record, 'deadLetter');
  if (typeof attempt !== 'number' && letter === undefined) return null;
  return (
    <Card title="Retries">
      <Facts
        items={[
          ['Attempt', typeof attempt === 'number' ? attempt : undefined],
          ['First attempt', idLink(textAnnotation(record, 'retryOf'))],
          ['Next attempt', idLink(textAnnotation(record, 'nextAttempt'))],
          ['Dead letter', idLink(letter, links.deadLetter)],
          ['Redrive of', idLink(textAnnotation(record, 'redriveOf'))],
        ]}
      />
    </Card>
  );
}
