import { Card, Notice, Table, type Column } from '../../components';
import { formatCount, MISSING } from '../../format';
import type { MemberVersion, Upgrade } from './types';

const COLUMNS: Column<MemberVersion>[] = [
  { header: 'Node', cell: (member) => member.name, narrowWidth: 100 },
  { header: 'Version', cell: (member) => member.version ?? MISSING, narrowWidth: 100 },
  {
    header: 'Supports level',
    cell: (member) => formatCount(member.highest_level),
    align: 'end',
    width: 140,
    narrowWidth: 124,
  },
  {
    header: 'Data format',
    cell: (member) => formatCount(member.data_version),
    align: 'end',
    width: 140,
    secondary: true,
  },
];

export function UpgradeState({ upgrade }: { upgrade: Upgrade }) {
  return (
    <Card title={`Feature level ${upgrade.level}`} flush>
      <Table label="Versions" columns={COLUMNS} rows={upgrade.members} rowKey={(member) => String(member.id)} />
      <div className="card-footer">
        {upgrade.next_step === 'none' && 'There is no upgrade to finalize. '}
        To upgrade, restart the nodes one at a time with the new binary, then run <code>whisp cluster finalize</code>.
      </div>
    </Card>
  );
}

/** The next step of an unfinished upgrade. The node marks commands in its advice with backticks. */
export function Advice({ upgrade }: { upgrade: Upgrade }) {
  const parts = upgrade.advice.split('`').map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part));
  return (
    <Notice tone={upgrade.next_step === 'resume_finalize' ? 'warning' : 'info'}>Unfinished upgrade: {parts}.</Notice>
  );
}
