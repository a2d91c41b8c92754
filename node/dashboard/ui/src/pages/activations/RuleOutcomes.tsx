import type { Activation } from '../../api/types';
import { Badge, Card, Table, type Column } from '../../components';
import { links } from '../../links';

/** One log line of a trigger's record. Names start with the namespace. */
interface Outcome {
  rule: string;
  action: string;
  activationId?: string;
  error?: unknown;
}

const COLUMNS: Column<Outcome>[] = [
  { header: 'Rule', cell: ({ rule }) => <a href={links.rule(rule.split('/').at(-1) ?? '')}>{rule}</a> },
  { header: 'Action', cell: ({ action }) => action, secondary: true },
  {
    header: 'Outcome',
    width: 140,
    cell: ({ activationId }) => (
      <Badge dot tone={activationId ? 'success' : 'warning'}>
        {activationId ? 'Invoked' : 'Not invoked'}
      </Badge>
    ),
  },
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

/** Other lines, such as a note that the logs were truncated, are shown only on the JSON tab. */
function parse(line: string): Outcome[] {
  try {
    const outcome = JSON.parse(line) as Outcome;
    return typeof outcome.rule === 'string' ? [outcome] : [];
  } catch {
    return [];
  }
}
