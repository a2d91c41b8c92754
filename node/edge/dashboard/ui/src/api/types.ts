/** The JSON of the REST API, as far as the dashboard reads it. Times and durations are in milliseconds. */

export interface Config {
  version: string;
  /** The origin of the API, which serves web actions. */
  apiUrl: string;
  runtimes: Record<string, { kind: string; default: boolean; deprecated: boolean }[]>;
  /** The kinds for which the node refuses source code. */
  executableKinds: string[];
  dev: { key: string; adminToken: string } | null;
}

export interface KeyValue {
  key: string;
  value: unknown;
}

export interface Entity {
  /** `guest`, or `guest/demo` for an action in a package. */
  namespace: string;
  name: string;
  version: string;
  publish: boolean;
  annotations: KeyValue[];
  updated: number;
}

export interface ActionSummary extends Entity {
  limits: { timeout: number; memory: number; logs: number; concurrency: number };
}

export interface Action extends ActionSummary {
  exec: { kind: string; code?: string; binary?: boolean; main?: string; image?: string; components?: string[] };
  parameters: KeyValue[];
}

export interface PackageSummary extends Entity {
  /** For a plain package, `false` in lists and `{}` elsewhere. */
  binding: false | { namespace?: string; name?: string };
}

export interface Package extends PackageSummary {
  parameters: KeyValue[];
  actions: Pick<Entity, 'name' | 'version' | 'annotations'>[];
  feeds: Package['actions'];
}

/** Records of triggers have no `end`, `duration` or `statusCode`. */
export interface ActivationSummary {
  activationId: string;
  namespace: string;
  name: string;
  version: string;
  annotations: KeyValue[];
  start: number;
  end?: number;
  duration?: number;
  /** 0 success, 1 application error, 2 developer error, 3 internal error. */
  statusCode?: number;
  cause?: string;
}

export interface Activation extends ActivationSummary {
  logs: string[];
  response: { status: string; success: boolean; result?: unknown };
}

export interface ActivationPage {
  activations: ActivationSummary[];
  next: string | null;
  scanned: number;
  scannedSince: number | null;
}
