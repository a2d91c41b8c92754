import { Card, Command, Copyable, EmptyState, Facts, Loaded, Notice, Page, Tabs } from '../../components';
import { formatBytes } from '../../format';
import { href } from '../../router';
import { Containers } from './Containers';
import { DrainButton } from './DrainButton';
import { NodeGroups } from './Groups';
import { Load } from './Load';
import { formatUptime, MemoryMeter, NodeState } from './NodeTable';
import { useOverview } from './overview';
import type { Member, Overview } from './types';

export function NodePage({ id }: { id: string }) {
  const query = useOverview();
  const node = query.data?.nodes.find((member) => String(member.id) === id);
  return (
    <Page
      title={node?.name ?? `Node ${id}`}
      parents={[{ label: 'Cluster', href: href(['cluster']) }]}
      badges={node && <NodeState node={node} />}
      actions={node && query.data && <DrainButton overview={query.data} node={node} />}
    >
      <Loaded query={query}>
        {(overview) =>
          node ? (
            <Details overview={overview} node={node} />
          ) : (
            <EmptyState icon="cluster" title="The cluster has no such node">
              It may have been removed.
            </EmptyState>
          )
        }
      </Loaded>
    </Page>
  );
}

function Details({ overview, node }: { overview: Overview; node: Member }) {
  const { report } = node;
  const summary = (
    <>
      <Summary node={node} />
      {node.state !== 'silent' && <Load only={node.id} />}
    </>
  );
  return (
    <>
      {node.error && <Notice tone="warning">This node sent no report: {node.error}.</Notice>}
      {node.state === 'silent' && (
        <Card title="Start the node again, or remove it permanently">
          <Command>{`whisp node remove ${node.id}`}</Command>
        </Card>
      )}
      {report?.disk.is_short && (
        <Notice tone="danger">
          Less than {formatBytes(report.disk.min_free_bytes)} of its disk is free, so the node refuses writes.
        </Notice>
      )}
      {report?.backend.warnings.map((warning) => (
        <Notice key={warning} tone="warning">
          {warning}
        </Notice>
      ))}
      <Tabs
        label="Node"
        tabs={[
          { id: 'summary', label: 'Summary', content: summary },
          { id: 'containers', label: 'Containers', content: <Containers nodes={[node]} /> },
          { id: 'raft', label: 'Raft', content: <NodeGroups overview={overview} node={node} /> },
        ]}
      />
    </>
  );
}

function Summary({ node }: { node: Member }) {
  const { report } = node;
  const address = (text: string | null | undefined, label: string) =>
    text ? <Copyable text={text} label={label} /> : null;
  const prewarmed = report?.containers.prewarmed.map(({ kind, ready, wanted }) => `${kind} (${ready} of ${wanted})`);
  return (
    <div className="columns">
      <Card title="Node">
        <Facts
          items={[
            ['ID', node.id],
            ['Version', node.version || null],
            ['Uptime', report && formatUptime(report)],
            ['API address', address(node.api_addr, 'Copy API address')],
            ['Cluster address', address(node.address, 'Copy cluster address')],
            ['Dashboard', address(report?.dashboard_url, 'Copy dashboard URL')],
          ]}
        />
      </Card>
      {report && (
        <Card title="Resources">
          <Facts
            items={[
              ['Cores', report.cores],
              ['Container memory', <MemoryMeter key="memory" report={report} />],
              ['Process memory', formatBytes(report.resident_bytes)],
              ['Free disk space', formatBytes(report.disk.free_bytes)],
              ['Backend', report.backend.name],
              ['Kinds', report.backend.kinds.join(', ') || 'None'],
              ['Prewarmed', prewarmed?.join(', ') || 'None'],
            ]}
          />
        </Card>
      )}
    </div>
  );
}
