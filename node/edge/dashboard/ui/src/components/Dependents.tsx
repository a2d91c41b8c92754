/** Shows in a dialog what depends on the thing that it changes, and asks for consent to a loss. */
import { useQuery } from '@tanstack/react-query';
import { useState, type ReactNode } from 'react';

import type { Check, Dependent, NoCheck } from '../api/dependents';
import { Button } from './Button';
import { Switch } from './fields';
import { Notice } from './states';

/** The risk of going on after the check has failed. */
const UNKNOWN = 'unknown';

export interface Clearance {
  /** Whether the check has found a loss, and the user has accepted it. */
  acceptsLoss: boolean;
}

interface Outcome {
  data?: Dependent[];
  error: Error | null;
}

interface Guard {
  findings: ReactNode;
  /** Checks again, because the dialog may have been open for long. Rejects at a risk that the user has not accepted. */
  clear: () => Promise<Clearance>;
}

export function useDependents(declared: Check | NoCheck): Guard {
  const check = 'find' in declared ? declared : undefined;
  const query = useQuery({
    queryKey: ['dependents', check?.effect, check?.subject],
    queryFn: ({ signal }) => check?.find(signal) ?? [],
    enabled: check !== undefined,
    gcTime: 0,
  });
  const [accepted, setAccepted] = useState<string[]>([]);
  if (!check) return { findings: null, clear: async () => ({ acceptsLoss: false }) };
  const covers = (risks: string[]) => risks.every((risk) => accepted.includes(risk));

  async function clear(): Promise<Clearance> {
    const outcome = await query.refetch();
    const risks = risksOf(outcome);
    if (!covers(risks)) throw new Error('Nothing was changed. To go on, accept the risk above.');
    return { acceptsLoss: !outcome.error && risks.length > 0 };
  }

  const risks = risksOf(query);
  const findings = (
    <>
      {query.error ? (
        <Notice tone="danger" action={<Button onPress={() => query.refetch()}>Try again</Button>}>
          The check of what depends on it has failed. {query.error.message}
        </Notice>
      ) : (
        <Found dependents={query.data} effect={check.effect} />
      )}
      {risks.length > 0 && (
        <Switch
          label={query.error ? 'Go on without the check' : 'Accept this loss'}
          value={covers(risks)}
          onChange={(isOn) => setAccepted(isOn ? risks : [])}
        />
      )}
    </>
  );
  return { findings, clear };
}

/** What needs consent. Counts are left out, so that a queue that moves does not void a consent. */
function risksOf({ data, error }: Outcome): string[] {
  if (error || !data) return error ? [UNKNOWN] : [];
  return data.filter(({ loss }) => loss).map(({ kind, name, reason }) => JSON.stringify([kind, name, reason]));
}

function Found({ dependents, effect }: { dependents?: Dependent[]; effect: Check['effect'] }) {
  if (dependents?.length) {
    return (
      <Notice tone={dependents.some(({ loss }) => loss) ? 'danger' : 'warning'}>
        <ul className="dependents" aria-label="What depends on it">
          {dependents.map(({ kind, name, text, remedy }, index) => (
            <li key={index}>
              <strong>
                {kind} {name}
              </strong>
              : {withCode(remedy ? `${text}; ${remedy}` : text)}.
            </li>
          ))}
        </ul>
      </Notice>
    );
  }
  // Most replacements disturb nothing, so their forms stay as they are.
  if (effect === 'replace') return null;
  return (
    <p className="muted" role="status">
      {dependents ? 'The check found nothing that depends on it.' : 'Checking what depends on it…'}
    </p>
  );
}

/** The node puts commands between backticks. */
function withCode(text: string): ReactNode[] {
  return text.split('`').map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part));
}
