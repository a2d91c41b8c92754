/**
 * Links for the names in records, statistics and other entities. Such a name can outlive its entity, or be that of
 * another namespace's action, so it becomes a link only after a look-up.
 */
import { queryOptions, useQueries, useQuery } from '@tanstack/react-query';

import { apiPath, hasStatus, request } from '../api/http';
import type { Entity } from '../api/types';
import { links } from '../links';
import type { Query } from '../router';
import { OTHER } from './stats/api';

export interface Reference {
  kind: 'action' | 'trigger' | 'rule';
  /** Relative to the namespace, or with a leading slash in another one. */
  name: string;
}

/** Resolves to `null` if the namespace has no such entity, or its package is no longer shared. */
export async function lookUp({ kind, name }: Reference, signal: AbortSignal): Promise<Entity | null> {
  if (name.startsWith('/') || name === OTHER) return null;
  try {
    const query = kind === 'action' ? { code: false } : {};
    return await request<Entity>('GET', apiPath(`${kind}s`, name), { query, signal });
  } catch (error) {
    // 409: the name now belongs to another kind of entity.
    if ([403, 404, 409].some((status) => hasStatus(error, status))) return null;
    throw error;
  }
}

function referenceQuery(reference: Reference) {
  return queryOptions({ queryKey: ['reference', reference], queryFn: ({ signal }) => lookUp(reference, signal) });
}

/** The entity's page, `null` if it has none, or `undefined` until that is known. A failed look-up is left to the page. */
export function usePageOf(reference: Reference): string | null | undefined {
  const { data, isPending } = useQuery(referenceQuery(reference));
  if (isPending) return undefined;
  return data === null ? null : links[reference.kind](reference.name);
}

export function EntityLink({ kind, name, text = name }: Reference & { text?: string }) {
  const page = usePageOf({ kind, name });
  if (page) return <a href={page}>{text}</a>;
  return (
    <>
      {text}
      {page === null && !name.startsWith('/') && <span className="muted"> (missing)</span>}
    </>
  );
}

/** Leads from the `names` of called actions to their pages, or to the calls of those that have none. */
export function useCalledLinks(names: string[]) {
  const distinct = [...new Set(names)];
  const results = useQueries({ queries: distinct.map((name) => referenceQuery({ kind: 'action', name })) });
  return (name: string, query?: Query): string | undefined => {
    const result = results[distinct.indexOf(name)];
    if (!result || result.isPending || name === OTHER) return undefined;
    return result.data === null ? links.activations({ ...query, name }) : links.action(name, query);
  };
}
