/**
 * Changes one parameter of an entity. A `PUT` replaces them all, so the others are written back as the text that was
 * read: parsing them would round numbers and reorder members.
 */
import { ifUnchanged } from '../../api/entities';
import { request } from '../../api/http';
import { childrenOf, memberOf, sourceOf } from '../../api/json';
import { rollOut } from '../../api/rollouts';
import type { Entity } from '../../api/types';

export interface Target {
  kind: 'action' | 'package' | 'trigger';
  name: string;
  path: string;
  /** The action's name, if it is an app. */
  app?: string;
}

export interface Parameter {
  key: string;
  /** The value as JSON text. */
  json: string;
  init?: boolean;
  /** If present, the value is a ciphertext. */
  encryption?: string;
}

/** Someone else has changed the same parameter. */
export class Conflict extends Error {
  readonly theirs?: Parameter;

  constructor(theirs?: Parameter) {
    super(`Someone else has just ${theirs ? 'set' : 'deleted'} this parameter. Nothing was saved.`);
    this.theirs = theirs;
  }
}

export async function readParameters(path: string, which: 'own' | 'all', signal?: AbortSignal) {
  const entity = await request<Entity>('GET', path, { query: { code: false, inherited: which === 'all' }, signal });
  const parameters = childrenOf(memberOf(sourceOf(entity), 'parameters')).map((text): Parameter => {
    const { key, init, encryption } = JSON.parse(text) as Omit<Parameter, 'json'>;
    return { key, init, encryption, json: memberOf(text, 'value') };
  });
  return { entity, parameters };
}

/** Replaces `from`, which the user saw, with `to`. Without `from` it adds, and without `to` it deletes. */
export async function changeParameter(target: Target, key: string, from?: Parameter, to?: Parameter): Promise<void> {
  const { path, app } = target;
  const { entity, parameters } = await readParameters(path, 'own');
  const current = parameters.find((parameter) => parameter.key === key);
  if ((current && entryOf(current)) !== (from && entryOf(from))) throw new Conflict(current);
  if (app) return changeVariable(app, key, to);
  const next = current ? parameters.map((parameter) => (parameter === current ? to : parameter)) : [...parameters, to];
  const entries = next.flatMap((parameter) => (parameter ? entryOf(parameter) : []));
  // An update keeps whatever it leaves out: code, annotations, limits, a binding's provider and a trigger's rules.
  await request('PUT', path, { query: ifUnchanged(entity), body: `{"parameters":[${entries.join()}]}` });
}

async function changeVariable(app: string, key: string, to?: Parameter): Promise<void> {
  if (!to) return rollOut(app, { operation: 'env', unset: [key] });
  // The user has kept the encrypted value.
  if (to.encryption !== undefined) return;
  const value: unknown = JSON.parse(to.json);
  return rollOut(app, { operation: 'env', set: { [key]: typeof value === 'string' ? value : to.json } });
}

function entryOf({ key, init, encryption, json }: Parameter): string {
  return `${JSON.stringify({ key, init, encryption }).slice(0, -1)},"value":${json}}`;
}
