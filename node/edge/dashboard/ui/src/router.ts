/** Routing by the URL's fragment, as in `#/actions/demo/hello?tab=invoke`. The server has only one page. */
import { Store, useStore } from './store';

export type Query = Record<string, string | number | boolean | undefined>;

export interface Route {
  /** Decoded: `['actions', 'demo', 'hello']`. */
  segments: string[];
  query: URLSearchParams;
}

const route = new Store(parse());
window.addEventListener('hashchange', () => route.set(parse()));

export function useRoute(): Route {
  return useStore(route);
}

/** A link target. Each segment is encoded, so it may contain any character. */
export function href(segments: string[], query: Query = {}): string {
  return `#/${segments.map(encodeURIComponent).join('/')}${queryString(query)}`;
}

export function navigate(target: string): void {
  window.location.hash = target;
}

/** State kept in the URL, so that it survives a reload and can be shared. Changes add no history entry. */
export function useQueryParam(name: string, fallback = ''): [string, (value: string) => void] {
  const value = useRoute().query.get(name) ?? fallback;
  return [value, (next) => setQueryParams({ [name]: next === fallback ? undefined : next })];
}

export function setQueryParams(changes: Query): void {
  const { segments, query } = route.get();
  const target = href(segments, { ...Object.fromEntries(query), ...changes });
  route.set(parse(target));
  try {
    window.history.replaceState(null, '', target);
  } catch {
    // Safari limits the rate of history updates. The next change brings the URL up to date.
  }
}

/** `?a=1&b=2`, without undefined and empty values. */
export function queryString(query: Query): string {
  const entries = Object.entries(query).filter(([, value]) => value !== undefined && value !== '');
  const text = new URLSearchParams(entries.map(([name, value]) => [name, String(value)])).toString();
  return text && `?${text}`;
}

function parse(fragment = window.location.hash): Route {
  const [path = '', ...query] = fragment.slice(1).split('?');
  return { segments: path.split('/').filter(Boolean).map(decode), query: new URLSearchParams(query.join('?')) };
}

function decode(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}
