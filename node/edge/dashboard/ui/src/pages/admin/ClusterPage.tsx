import { Loaded, Notice, Page, Stat, Stats, Tabs } from '../../components';
import { formatBytes, formatCount, plural } from '../../format';
import { Containers } from './Containers';
import { Groups, hasLeader } from './Groups';
import { History } from './History';
import { Images } from './Images';
import { Load } from './Load';
import { NodeTable } from './NodeTable';
import { nameOf, sum, takesWork, useOverview } from './overview';
import type { Overview } from './types';
import { Advice, UpgradeState } from './UpgradeState';

export function ClusterPage() {
  const query = useOverview();
  const description = query.data && `As seen from ${nameOf(query.data, query.data.node)}.`;
  return (
    <Page title="Cluster" description={description}>
      <Loaded query={query}>
        {(overview) => (
          <>
            <Problems overview={overview} />
            <Totals overview={overview} />
            <Tabs
              label="Cluster"
              tabs={[
                {
                  id: 'nodes',
                  label: 'Nodes',
                  content: (
                    <>
                      <NodeTable overview={overview} />
                      <Load />
                    </>
                  ),
                },
                { id: 'history', label: 'History', content: <History /> },
                { id: 'containers', label: 'Containers', content: <Containers nodes={overview.nodes} /> },
                { id: 'images', label: 'Images', content: <Images node={nameOf(overview, overview.node)} /> },
                { id: 'raft', label: 'Raft', content: <Groups overview={overview} /> },
                { id: 'upgrade', label: 'Upgrade', content: <UpgradeState upgrade={overview.upgrade} /> },
              ]}
            />
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Problems({ overview }: { overview: Overview }) {
  const { problems, nodes, upgrade } = overview;
  return (
    <>
      {problems.map(({ severity, message, fix }) => (
        <Notice key={message} tone={severity === 'error' ? 'danger' : 'warning'}>
          <strong>{message}.</strong> Next step: {fix}.
        </Notice>
      ))}
      {!nodes.some(takesWork) && <Notice tone="danger">No node takes new work. Undrain or repair one.</Notice>}
      {upgrade.next_step !== 'none' && <Advice upgrade={upgrade} />}
    </>
  );
}

function Totals({ overview }: { overview: Overview }) {
  const { nodes, groups } = overview;
  const working = nodes.filter(takesWork).length;
  const led = groups.filter((group) => hasLeader(overview, group)).length;
  const lag = Math.max(0, ...groups.flatMap((group) => group.replicas).map((replica) => replica.lag ?? 0));
  const reports = nodes.flatMap((node) => node.report ?? []);
  return (
    <Stats>
      <Stat
        label="Nodes"
        value={`${working} of ${nodes.length}`}
        hint="take work"
        tone={working < nodes.length ? 'warning' : undefined}
      />
      <Stat
        label="Running"
        value={formatCount(sum(nodes, (node) => node.running))}
        hint={`${formatCount(sum(nodes, (node) => node.queued))} queued`}
      />
      <Stat
        label="Containers"
        value={formatCount(sum(reports, (report) => report.container_count))}
        hint={`on ${plural(
          sum(reports, (report) => report.cores),
          'core',
        )}`}
      />
      <Stat
        label="Container memory"
        value={formatBytes(sum(reports, (report) => report.containers.memory_used))}
        hint={`of ${formatBytes(sum(reports, (report) => report.containers.memory_total))}`}
      />
      <Stat
        label="Raft leaders"
        value={`${led} of ${groups.length}`}
        hint={`largest lag: ${plural(lag, 'entry', 'entries')}`}
        tone={led < groups.length ? 'danger' : undefined}
      />
      {nodes.length > 1 && <Tolerance overview={overview} />}
    </Stats>
  );
}

function Tolerance({ overview }: { overview: Overview }) {
  const { tolerated_failures: failures, tolerated_zones: spare, required_zones: needed } = overview;
  if (overview.problems.some(({ kind }) => kind === 'no_quorum')) {
    return <Stat label="Fault tolerance" value="Exceeded" hint="a quorum is lost" tone="danger" />;
  }
  const parts = ['can fail'];
  if (spare.length > 0) parts.push(`or zone ${spare.join(' or ')}`);
  if (needed.length > 0) parts.push(`but not zone ${needed.join(' or ')}`);
  return (
    <Stat
      label="Fault tolerance"
      value={plural(failures, 'node')}
      hint={parts.join(', ')}
      tone={failures === 0 || needed.length > 0 ? 'warning' : undefined}
    />
  );
}
