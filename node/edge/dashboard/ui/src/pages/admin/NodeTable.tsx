import { Badge, Card, Meter, Table, type Column, type Tone } from '../../components';
import { formatBytes, formatCount, formatDuration, MISSING } from '../../format';
import { href } from '../../router';
import { DrainButton } from './DrainButton';
import type { Member, Overview, Report } from './types';

export function NodeTable({ overview }: { overview: Overview }) {
  const load = (node: Member, value: number) => (node.state === 'silent' ? MISSING : formatCount(value));
  const leads = (node: Member) => overview.groups.filter((group) => group.leader === node.id).length;
  const number = { align: 'end', width: 80 } as const;
  const columns: Column<Member>[] = [
    { header: 'Name', cell: (node) => <NodeName node={node} />, sortBy: (node) => node.name },
    { header: 'State', narrowWidth: 100, cell: (node) => <NodeState node={node} />, width: 120 },
    ...(overview.nodes.some(labels) ? [{ header: 'Labels', cell: labels, sortBy: labels, secondary: true }] : []),
    {
      header: 'Running',
      secondary: true,
      cell: (node) => load(node, node.running),
      sortBy: (node) => node.running,
      ...number,
    },
    {
      header: 'Queued',
      secondary: true,
      cell: (node) => load(node, node.queued),
      sortBy: (node) => node.queued,
      ...number,
    },
    {
      header: 'Container memory',
      cell: ({ report }) => (report ? <MemoryMeter report={report} /> : MISSING),
      sortBy: (node) => node.report?.containers.memory_used ?? 0,
      width: 204,
      secondary: true,
    },
    { header: 'Leads', cell: (node) => load(node, leads(node)), sortBy: leads, ...number, secondary: true },
    {
      header: 'Uptime',
      cell: (node) => (node.report ? formatUptime(node.report) : MISSING),
      ...number,
      secondary: true,
    },
    {
      header: 'Drain',
      narrowWidth: 104,
      cell: (node) => <DrainButton overview={overview} node={node} />,
      align: 'end',
      width: 120,
      hideHeader: true,
    },
  ];
  return (
    <Card flush>
      <Table
        label="Nodes"
        columns={columns}
        rows={overview.nodes}
        rowKey={(node) => String(node.id)}
        rowHref={(node) => href(['cluster', String(node.id)])}
      />
    </Card>
  );
}

function NodeName({ node }: { node: Member }) {
  return (
    <span title={`${node.name} ${node.address}`}>
      {node.name} <span className="subtitle">{node.address}</span>
    </span>
  );
}

function labels({ role, zone, tags }: Member): string {
  return [role !== 'all' && role, zone && `zone ${zone}`, ...tags].filter(Boolean).join(', ');
}

export function NodeState({ node }: { node: Member }) {
  const [tone, text] = describe(node);
  return (
    <Badge tone={tone} dot>
      {text}
    </Badge>
  );
}

function describe({ state, report, running }: Member): [Tone, string] {
  if (state === 'silent') return ['danger', 'Down'];
  if (state === 'draining') return ['warning', running > 0 ? 'Draining' : 'Drained'];
  if (!report) return ['warning', 'No report'];
  if (report.creation_error) return ['danger', 'Failing'];
  return report.disk.is_short ? ['danger', 'Disk full'] : ['success', 'Live'];
}

/** In whole seconds, minutes, hours or days. */
export function formatUptime({ uptime_ms: ms }: Report): string {
  const unit = [86_400_000, 3_600_000, 60_000].find((size) => size <= ms) ?? 1000;
  return formatDuration(ms - (ms % unit));
}

export function MemoryMeter({ report }: { report: Report }) {
  const { memory_used: used, memory_total: total } = report.containers;
  return (
    <Meter label="Container memory" value={used} max={total} text={`${formatBytes(used)} of ${formatBytes(total)}`} />
  );
}
