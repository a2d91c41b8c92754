import { useQueries } from '@tanstack/react-query';

import { annotation } from '../../api/entities';
import type { Activation } from '../../api/types';
import { Badge, Card, Table, type Column, type Tone } from '../../components';
import { links } from '../../links';
import { EntityLink } from '../references';
import { activationQuery } from './query';
import { StatusBadge } from './record';

/** OpenWhisk's text for a rule that a fire skips. */
const INACTIVE_RULE = /^Rule '.*' is inactive/;
/** The outcome of a fire reads the records of at most this many rules. */
const MAX_READ = 10;
/** What became of a rule's activation, the worst first. */
const RESULTS = {
  'Action failed': 'danger',
  'Not invoked': 'warning',
  Retried: 'warning',
  Cancelled: 'neutral',
  Invoked: 'neutral',
  Succeeded: 'success',
} satisfies Record<string, Tone>;
type Result = keyof typeof RESULTS;

/** One log line of a trigger's record. Names start with the namespace. */
interface Outcome {
  rule: string;
  action: string;
  activationId?: string;
  error?: unknown;
}

const COLUMNS: Column<Outcome>[] = [
  { header: 'Rule', cell: ({ rule }) => <EntityLink kind="rule" name={rule.split('/').at(-1) ?? ''} text={rule} /> },
  { header: 'Action', cell: ({ action }) => action, secondary: true },
  { header: 'Outcome', width: 140, narrowWidth: 116, cell: (outcome) => <WorstResult outcomes={[outcome]} /> },
  {
    header: 'Activation or reason',
    cell: ({ activationId, error }) => {
      const reason = typeof error === 'string' ? error : JSON.stringify(error);
      return activationId ? (
        <a className="mono" href={links.activation(activationId)}>
          {activationId}
        </a>
      ) : (
        <span title={reason}>{reason}</span>
      );
    },
  },
];

/** What each rule did when a trigger fired. */
export function RuleOutcomes({ record }: { record: Activation }) {
  return (
    <Card title="Rules" flush>
      <Table
        label="Rules"
        columns={COLUMNS}
        rows={record.logs.flatMap(parse)}
        rowKey={({ rule }) => rule}
        empty={<p className="card-note">No rule was evaluated.</p>}
      />
    </Card>
  );
}

/** What became of the work that a trigger's fire started. */
export function FireOutcome({ record }: { record: Activation }) {
  const outcomes = record.logs.flatMap(parse).filter(({ error }) => !INACTIVE_RULE.test(String(error)));
  if (outcomes.length === 0 || !record.response.success) return <StatusBadge record={record} />;
  return <WorstResult outcomes={outcomes} />;
}

function WorstResult({ outcomes }: { outcomes: Outcome[] }) {
  const ids = outcomes.flatMap(({ activationId }) => activationId ?? []);
  const records = useQueries({ queries: ids.slice(0, MAX_READ).map(activationQuery) });
  const results = new Set(ids.map((_, index) => resultOf(records[index]?.data)));
  if (ids.length < outcomes.length) results.add('Not invoked');
  const worst = (Object.keys(RESULTS) as Result[]).find((result) => results.has(result)) ?? 'Not invoked';
  return (
    <Badge dot tone={RESULTS[worst]}>
      {worst}
    </Badge>
  );
}

function resultOf(record?: Activation | null): Result {
  if (!record) return 'Invoked';
  if (record.response.success) return 'Succeeded';
  if (annotation(record, 'cancelled')) return 'Cancelled';
  return annotation(record, 'nextAttempt') ? 'Retried' : 'Action failed';
}

/** Other lines, such as a note that the logs were truncated, are shown only on the JSON tab. */
function parse(line: string): Outcome[] {
  try {
    const outcome = JSON.parse(line) as Outcome;
    return typeof outcome.rule === 'string' ? [outcome] : [];
  } catch {
    return [];
  }
}
