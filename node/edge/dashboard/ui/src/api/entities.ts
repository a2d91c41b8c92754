/** Names and annotations of entities. */
import type { Query } from '../router';
import type { Entity, KeyValue } from './types';

export function annotation(entity: { annotations: KeyValue[] }, key: string): unknown {
  return entity.annotations.find((entry) => entry.key === key)?.value;
}

/** Users can give an annotation any JSON value, so its type is checked. */
export function textAnnotation(entity: { annotations: KeyValue[] }, key: string): string | undefined {
  const value = annotation(entity, key);
  return typeof value === 'string' ? value : undefined;
}

export function toObject(entries: KeyValue[]): Record<string, unknown> {
  return Object.fromEntries(entries.map(({ key, value }) => [key, value]));
}

/** The name within the namespace: `hello` or `demo/hello`. */
export function relativeName(entity: Pick<Entity, 'namespace' | 'name'>): string {
  return [...entity.namespace.split('/').slice(1), entity.name].join('/');
}

/** `demo/hello` for `/guest/demo/hello` or `guest/demo/hello` in `guest`; `undefined` in another namespace. */
export function nameWithin(namespace: string, qualified: string): string | undefined {
  const [owner, ...rest] = qualified.split('/').filter(Boolean);
  return owner === namespace || owner === '_' ? rest.join('/') : undefined;
}

/** Why `name` is not a valid entity name, or `undefined` if it is. */
export function nameProblem(name: string): string | undefined {
  if (!name) return 'Enter a name.';
  if (name.length > 256) return 'A name has at most 256 characters.';
  if (/^\w([\w@ .&-]*[\w@.&-])?$/.test(name)) return undefined;
  return 'Use letters, digits, spaces and _ @ . & -. Start with a letter, digit or _, and do not end with a space.';
}

/** Matches text that contains every word of `search`, in any case. */
export function matcher(search: string): (text: string) => boolean {
  const words = search.toLowerCase().split(/\s+/).filter(Boolean);
  return (text) => {
    const lower = text.toLowerCase();
    return words.every((word) => lower.includes(word));
  };
}

/** The query of a `PUT` that gets 409 if `entity` has changed since it was read. */
export function ifUnchanged({ version, updated }: Entity): Query {
  return { overwrite: true, ifMatch: `${version}@${updated}` };
}
