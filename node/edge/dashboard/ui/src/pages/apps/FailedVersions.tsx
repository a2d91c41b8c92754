import type { Rollout } from '../../api/rollouts';
import { Badge, Card, Table, Time, type Column } from '../../components';
import { MISSING } from '../../format';

/** A version that never served. Only its rollout is kept. */
export interface FailedVersion {
  version: string;
  updated: number;
  failed: true;
  rollout: Rollout;
}

/** Who made a version of an app, and from which commit. */
export const ORIGIN_COLUMNS: Column<{ rollout?: Rollout }>[] = [
  {
    header: 'Change',
    secondary: true,
    cell: ({ rollout }) => {
      if (!rollout) return MISSING;
      const text = [rollout.operation, rollout.deployer?.replace(/^user:/, '')].filter(Boolean).join(' by ');
      return <span title={rollout.key ? `${text}, with the key ${rollout.key}` : text}>{text}</span>;
    },
  },
  {
    header: 'Commit',
    width: 124,
    secondary: true,
    cell: ({ rollout }) =>
      rollout?.commit ? <code title={rollout.commit}>{rollout.commit.replace(/^(\w{7})\w*/, '$1')}</code> : MISSING,
  },
];

const COLUMNS: Column<FailedVersion>[] = [
  {
    header: 'Version',
    width: 150,
    cell: ({ version }) => (
      <>
        {version} <Badge tone="danger">failed</Badge>
      </>
    ),
  },
  { header: 'Updated', width: 110, secondary: true, cell: ({ updated }) => <Time ms={updated} /> },
  ...ORIGIN_COLUMNS.map((column) => ({ width: 180, ...column })),
  { header: 'Error', cell: ({ rollout: { error } }) => <span title={error ?? undefined}>{error}</span> },
];

export function FailedVersions({ versions }: { versions: FailedVersion[] }) {
  if (versions.length === 0) return null;
  return (
    <Card title="Failed versions" flush>
      <Table label="Failed versions" columns={COLUMNS} rows={versions} rowKey={({ version }) => version} />
    </Card>
  );
}
