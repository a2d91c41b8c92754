/** Polls the cluster's overview. Nodes keep no history of their load, so the page collects one while it is open. */
import { useQuery, type UseQueryResult } from '@tanstack/react-query';

import { request } from '../../api/http';
import { Store } from '../../store';
import type { Member, Overview } from './types';

export const POLL_INTERVAL_MS = 2000;
const HISTORY_MS = 10 * 60_000;
/** Longer than the node waits for a leader or a peer, and short enough to notice a node that hangs. */
const TIMEOUT_MS = 30_000;

export interface Sample {
  time: number;
  nodes: { id: number; running: number; queued: number; memoryUsed: number; memoryIdle: number }[];
}

export const history = new Store<Sample[]>([]);

export function useOverview(): UseQueryResult<Overview> {
  return useQuery({
    queryKey: ['cluster'],
    refetchInterval: POLL_INTERVAL_MS,
    async queryFn({ signal }) {
      const overview = await request<Overview>('GET', '/_admin/v1/overview', { signal, timeoutMs: TIMEOUT_MS });
      record(overview.nodes);
      return withDistinctNames(overview);
    },
  });
}

/** A name defaults to the host's, which nodes can share. The ID goes first, because a long name is cut off. */
function withDistinctNames(overview: Overview): Overview {
  const { nodes, upgrade } = overview;
  function rename<Node extends { id: number; name: string }>(node: Node): Node {
    const isShared = nodes.some(({ id, name }) => name === node.name && id !== node.id);
    return isShared ? { ...node, name: `#${node.id} ${node.name}` } : node;
  }
  return { ...overview, nodes: nodes.map(rename), upgrade: { ...upgrade, members: upgrade.members.map(rename) } };
}

function record(members: Member[]): void {
  const time = Date.now();
  const nodes = members
    .filter((member) => member.state !== 'silent')
    .map(({ id, running, queued, report }) => ({
      id,
      running,
      queued,
      memoryUsed: report?.containers.memory_used ?? 0,
      memoryIdle: report?.containers.memory_idle ?? 0,
    }));
  const kept = history.get().filter((sample) => sample.time > time - HISTORY_MS && sample.time < time);
  history.set([...kept, { time, nodes }]);
}

export function sum<T>(items: readonly T[], value: (item: T) => number | undefined): number {
  return items.reduce((total, item) => total + (value(item) ?? 0), 0);
}

export function takesWork(node: Member): boolean {
  const hasFault = node.report?.disk.is_short === true || Boolean(node.report?.creation_error);
  return (node.state === 'here' || node.state === 'live') && !hasFault;
}

/** A Raft group can still name a node that was removed. */
export function nameOf(overview: Overview, id: number): string {
  return overview.nodes.find((node) => node.id === id)?.name ?? `node ${id}`;
}
