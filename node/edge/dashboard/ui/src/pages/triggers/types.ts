/** The JSON of triggers, rules and feeds. */
import type { Entity, KeyValue } from '../../api/types';

export interface Reference {
  /** `guest`, or `guest/demo` for an action in a package. */
  path: string;
  name: string;
}

export type RuleStatus = 'active' | 'inactive';

export interface Trigger extends Entity {
  parameters: KeyValue[];
  /** By `namespace/rule`. */
  rules?: Record<string, { action: Reference; status: RuleStatus }>;
}

export interface RuleSummary extends Entity {
  trigger: Reference;
  action: Reference;
}

export interface Rule extends RuleSummary {
  status: RuleStatus;
}

export interface Incident {
  message: string;
  /** ISO 8601. */
  date: string;
}

/** A built-in feed. Its name is its trigger's. */
export interface Feed {
  name: string;
  source: string;
  status: {
    state: string;
    dateChanged: number;
    node?: string | null;
    /** ISO 8601. Only alarms have one. */
    nextFire?: string;
    lag?: number;
    events?: number;
    failures?: number;
    gaps?: number;
    reason?: { kind: string; message: string };
    pauseReason?: string;
    lastError?: Incident;
    lastGap?: Incident;
  };
}
