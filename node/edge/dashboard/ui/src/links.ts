/** Links to pages that other sections refer to. Names are relative to the namespace: `hello` or `demo/hello`. */
import { href, type Query } from './router';

/** Records and logs know an action of another namespace by its name within that one. */
function filtered(page: string, { name, ...filters }: Query = {}): string {
  return href([page], { name: name && String(name).replace(/^\/[^/]+\//, ''), ...filters });
}

export const links = {
  action: (name: string, query?: Query) => href(['actions', ...name.split('/')], query),
  app: (name: string, query?: Query) => href(['apps', ...name.split('/')], query),
  newAction: (query?: Query) => href(['new-action'], query),
  package: (name: string) => href(['packages', name]),
  orderingKeys: () => href(['activations', 'keys']),
  activation: (id: string) => href(['activations', id]),
  /** Filters: `name` (exact), `q` (part of a name), `status`, and `range` or `since` and `upto`. */
  activations: (filters?: Query) => filtered('activations', filters),
  failedCalls: (filters: Query) => filtered('activations', { ...filters, status: 'failure' }),
  /** Filters: `name`, and `range` or `since` and `upto`. */
  logs: (filters: Query) => filtered('logs', filters),
  build: (id: string) => href(['builds', id]),
  schedules: (search?: string) => href(['schedules'], { q: search }),
  deadLetter: (id: string) => href(['dead-letters', id]),
  maps: (query?: Query) => href(['maps'], query),
  map: (id: string, query?: Query) => href(['maps', id], query),
  mapResult: (id: string, index: number) => href(['maps', id, String(index)]),
  state: (key?: string) => href(key ? ['state', key] : ['state']),
  trigger: (name: string) => href(['triggers', name]),
  rule: (name: string) => href(['rules', name]),
};
