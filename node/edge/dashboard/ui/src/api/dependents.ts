/** The node's check of what depends on a thing. Every dialog names its `Check`, or its reason for having none. */
import { apiPath, request } from './http';

/** A check that hangs becomes a failed one, which the user can override. */
const TIMEOUT_MS = 20_000;

type Kind = 'action' | 'package' | 'trigger' | 'rule' | 'secret';

export interface Dependent {
  /** With `name`, the thing that is changed. */
  kind: string;
  name: string;
  reason: string;
  /** Whether work or data would be lost. */
  loss: boolean;
  /** A lower-case clause, as is `remedy`. */
  text: string;
  remedy?: string;
}

export interface Check {
  effect: 'delete' | 'replace';
  /** Identifies the thing. */
  subject: readonly string[];
  find: (signal: AbortSignal) => Promise<Dependent[]>;
}

export interface NoCheck {
  reason: string;
}

export const deletes = (kind: Kind, name: string): Check => askNode(kind, name, 'delete');

export const replaces = (kind: Kind, name: string): Check => askNode(kind, name, 'replace');

/** `reason` tells the next developer why the dialog needs no check. */
export const noCheck = (reason: string): NoCheck => ({ reason });

export const CREATES = noCheck('It only creates something, and replaces nothing that exists.');

export const REVOKES = noCheck('Nothing may hold up the revocation of a key.');

function askNode(kind: Kind, name: string, effect: Check['effect']): Check {
  async function find(signal: AbortSignal) {
    const options = { body: { changes: [{ kind, name, effect }] }, signal, timeoutMs: TIMEOUT_MS };
    return (await request<{ dependents: Dependent[] }>('POST', apiPath('dependents'), options)).dependents;
  }
  return { effect, subject: [kind, name], find };
}
