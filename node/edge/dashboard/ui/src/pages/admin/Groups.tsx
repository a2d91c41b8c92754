/** The Raft groups: of the whole cluster, and from the side of one node. */
import './admin.css';

import { Badge, Card, Table, type Column } from '../../components';
import { formatCount, MISSING } from '../../format';
import { nameOf } from './overview';
import type { Group, Member, Overview, Replica } from './types';

/** Under load a healthy replica trails its leader by the entries in flight. */
const NOTABLE_LAG = 100;

const GROUP: Column<Group> = { header: 'Group', narrowWidth: 76, cell: (group) => group.group, width: 110 };

/** Followers keep naming a failed leader until they elect another. */
export function hasLeader({ nodes }: Overview, { leader }: Group): boolean {
  return nodes.some((node) => node.id === leader && node.state !== 'silent');
}

export function Groups({ overview }: { overview: Overview }) {
  const lag = (group: Group) => {
    const known = group.replicas.flatMap((replica) => replica.lag ?? []);
    return known.length > 0 && known.length === group.replicas.length ? Math.max(...known) : undefined;
  };
  const leader = (group: Group) => (group.leader === null ? '' : nameOf(overview, group.leader));
  const columns: Column<Group>[] = [
    GROUP,
    {
      header: 'Leader',
      narrowWidth: 84,
      cell: (group) => (hasLeader(overview, group) ? leader(group) : <Badge tone="danger">None</Badge>),
      sortBy: leader,
      width: 150,
    },
    {
      header: 'Other replicas',
      cell: (group) => {
        const others = group.replicas.filter((replica) => replica.node !== group.leader);
        const badges = others.map((replica) => <Follower key={replica.node} overview={overview} replica={replica} />);
        return others.length > 0 ? <span className="replicas">{badges}</span> : MISSING;
      },
    },
    { header: 'Term', cell: (group) => formatCount(group.term), align: 'end', width: 80, secondary: true },
    { header: 'Last entry', cell: (group) => formatCount(group.last_log), align: 'end', width: 130, secondary: true },
    {
      header: 'Lag',
      narrowWidth: 60,
      cell: (group) => formatCount(lag(group)),
      sortBy: (group) => lag(group) ?? 0,
      align: 'end',
      width: 90,
    },
  ];
  return (
    <Card flush>
      <Table label="Raft groups" columns={columns} rows={overview.groups} rowKey={(group) => group.group} />
      <div className="card-footer">
        The group meta stores entities, and the shards store activations. Lag counts the log entries that the slowest
        replica lacks.
      </div>
    </Card>
  );
}

function Follower({ overview, replica }: { overview: Overview; replica: Replica }) {
  const isDown = !overview.nodes.some((node) => node.id === replica.node && node.state !== 'silent');
  const isBehind = (replica.lag ?? 0) >= NOTABLE_LAG;
  const notes = [!replica.is_voter && 'learner', isDown && 'down', isBehind && `${formatCount(replica.lag)} behind`];
  return (
    <Badge tone={isDown ? 'danger' : isBehind ? 'warning' : 'neutral'}>
      {[nameOf(overview, replica.node), ...notes.filter(Boolean)].join(' · ')}
    </Badge>
  );
}

export function NodeGroups({ overview, node }: { overview: Overview; node: Member }) {
  const own = (group: Group) => group.replicas.find((replica) => replica.node === node.id);
  const role = (group: Group) => (group.leader === node.id ? 'Leader' : own(group)?.is_voter ? 'Voter' : 'Learner');
  const columns: Column<Group>[] = [
    GROUP,
    {
      header: 'Role',
      narrowWidth: 80,
      cell: (group) => <Badge tone={role(group) === 'Leader' ? 'accent' : 'neutral'}>{role(group)}</Badge>,
    },
    {
      header: 'Applied entry',
      narrowWidth: 100,
      cell: (group) => formatCount(own(group)?.applied),
      align: 'end',
      width: 140,
    },
    { header: 'Lag', narrowWidth: 60, cell: (group) => formatCount(own(group)?.lag), align: 'end', width: 90 },
  ];
  return (
    <Card flush>
      <Table label="Replicas" columns={columns} rows={overview.groups.filter(own)} rowKey={(group) => group.group} />
    </Card>
  );
}
