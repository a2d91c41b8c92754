/** The response of `GET /_admin/v1/overview`, which node/src/admin/overview.rs defines. */

export interface Overview {
  cluster_id: string;
  /** The ID of the node that serves this page. */
  node: number;
  /** Errors first. */
  problems: Problem[];
  /** How many more nodes can fail while every group keeps its quorum. */
  tolerated_failures: number;
  /** Any one of these can fail. */
  tolerated_zones: string[];
  required_zones: string[];
  nodes: Member[];
  groups: Group[];
  upgrade: Upgrade;
}

export interface Problem {
  kind: string;
  severity: 'error' | 'warning';
  message: string;
  /** The next step. */
  fix: string;
}

export interface Member {
  id: number;
  name: string;
  address: string;
  role: 'all' | 'compute' | 'data';
  zone: string | null;
  tags: string[];
  state: 'here' | 'live' | 'draining' | 'silent';
  api_addr: string;
  version: string;
  running: number;
  queued: number;
  report: Report | null;
  /** Why there is no report. */
  error: string | null;
}

export interface Report {
  uptime_ms: number;
  cores: number;
  resident_bytes: number | null;
  dashboard_url: string | null;
  disk: { free_bytes: number; min_free_bytes: number; is_short: boolean };
  backend: { name: string; kinds: string[]; warnings: string[] };
  /** Why the node cannot create containers. */
  creation_error: string | null;
  containers: {
    memory_total: number;
    memory_used: number;
    memory_idle: number;
    actions: Pool[];
    prewarmed: Prewarmed[];
  };
  container_count: number;
  omitted_actions: number;
}

/** The containers of one revision of an action, for one invoking namespace. */
export interface Pool {
  namespace: string;
  action: string;
  revision: number;
  kind: string;
  memory_mb: number;
  idle: number;
  paused: number;
  busy: number;
  starting: number;
  waiters: number;
}

export interface Prewarmed {
  kind: string;
  memory_mb: number;
  wanted: number;
  ready: number;
}

export interface Group {
  group: string;
  leader: number | null;
  term: number;
  last_log: number;
  replicas: Replica[];
}

export interface Replica {
  node: number;
  is_voter: boolean;
  applied: number | null;
  /** Log entries behind the leader; `null` if unknown. */
  lag: number | null;
}

export interface Upgrade {
  level: number;
  members: MemberVersion[];
  next_step: 'none' | 'upgrade_nodes' | 'finalize' | 'resume_finalize';
  advice: string;
}

export interface MemberVersion {
  id: number;
  name: string;
  version: string | null;
  highest_level: number | null;
  data_version: number | null;
}
