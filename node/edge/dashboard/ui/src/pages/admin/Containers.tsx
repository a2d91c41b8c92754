import { matcher } from '../../api/entities';
import { Card, EmptyState, SearchField, Table, type Column } from '../../components';
import { formatBytes, formatCount, plural } from '../../format';
import { href, useQueryParam } from '../../router';
import { sum } from './overview';
import type { Member, Pool } from './types';

type Row = Pool & { node: Member };

function count(header: string, value: (row: Row) => number): Column<Row> {
  return { header, cell: (row) => formatCount(value(row)), sortBy: value, align: 'end', width: 88, narrowWidth: 62 };
}

function memory({ memory_mb, busy, starting, idle, paused }: Row): number {
  return memory_mb * 2 ** 20 * (busy + starting + idle + paused);
}

const COLUMNS: Column<Row>[] = [
  { header: 'Action', cell: (row) => <span title={row.action}>{row.action}</span>, sortBy: (row) => row.action },
  { header: 'Invoked by', cell: (row) => row.namespace, sortBy: (row) => row.namespace, width: 130, secondary: true },
  {
    header: 'Node',
    cell: ({ node }) => <a href={href(['cluster', String(node.id)])}>{node.name}</a>,
    sortBy: (row) => row.node.name,
    width: 130,
    narrowWidth: 64,
  },
  { header: 'Kind', cell: (row) => row.kind, sortBy: (row) => row.kind, width: 120, secondary: true },
  count('Busy', (row) => row.busy),
  { ...count('Starting', (row) => row.starting), secondary: true },
  count('Idle', (row) => row.idle + row.paused),
  count('Queued', (row) => row.waiters),
  {
    header: 'Memory',
    cell: (row) => formatBytes(memory(row)),
    sortBy: memory,
    align: 'end',
    width: 100,
    secondary: true,
  },
];

/** The containers of `nodes`, by action. */
export function Containers({ nodes }: { nodes: Member[] }) {
  const [search, setSearch] = useQueryParam('q');
  const matches = matcher(search);
  const all = nodes.flatMap((node) => node.report?.containers.actions.map((pool) => ({ ...pool, node })) ?? []);
  // Sorted by name, because rows ordered by load would jump with each poll.
  const rows = all
    .filter((row) => matches(`${row.action} ${row.namespace} ${row.kind} ${row.node.name}`))
    .sort((a, b) => a.action.localeCompare(b.action));
  const omitted = sum(nodes, (node) => node.report?.omitted_actions);
  const unreported = nodes.filter((node) => !node.report).map((node) => node.name);
  const prewarmed = sum(nodes, (node) => sum(node.report?.containers.prewarmed ?? [], (cells) => cells.ready));
  return (
    <Card flush>
      {all.length === 0 ? (
        <EmptyState icon="action" title="No action has a container">
          A node starts one when an action is invoked, and keeps it for the next invocation.
        </EmptyState>
      ) : (
        <>
          <div className="toolbar">
            <SearchField label="Search containers" value={search} onChange={setSearch} />
          </div>
          <Table
            label="Containers"
            columns={COLUMNS}
            rows={rows}
            rowKey={(row) => `${row.node.id}/${row.namespace}/${row.action}/${row.revision}`}
            empty={<EmptyState title="No container matches">Search by action, namespace, kind or node.</EmptyState>}
          />
        </>
      )}
      <div className="card-footer">
        {plural(prewarmed, 'prewarmed container')}.
        {omitted > 0 && ` Not listed: ${plural(omitted, 'less busy action')}.`}
        {unreported.length > 0 && ` No report from ${unreported.join(', ')}.`}
      </div>
    </Card>
  );
}
