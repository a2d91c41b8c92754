/** Requests to the node that served the page. */
import { queryString, type Query } from '../router';
import { parseJson } from './json';
import { expire, session } from './session';

/** Longer than a blocking invocation, which the node ends after 60 s. */
const TIMEOUT_MS = 90_000;
/** A build with the default settings may wait for ten minutes and run for as long. */
export const BUILD_TIMEOUT_MS = 21 * 60_000;

export interface RequestOptions {
  query?: Query;
  /** Sent as JSON. A string is taken to be JSON text already, and a `Uint8Array` is sent as it is. */
  body?: unknown;
  headers?: Record<string, string>;
  signal?: AbortSignal;
  timeoutMs?: number;
  /** A credential to use in place of the session's. An empty one sends none. */
  secret?: string;
  /** Receives the response's headers, whatever its status. */
  onHeaders?: (headers: Headers) => void;
}

/** A failed request. `message` is fit to show. */
export class ApiError extends Error {
  /** The HTTP status, or 0 if there was no response. */
  readonly status: number;
  readonly body: unknown;

  constructor(status: number, message: string, body?: unknown) {
    super(message);
    this.status = status;
    this.body = body;
  }
}

export function hasStatus<Status extends number>(
  error: unknown,
  status: Status,
): error is ApiError & { status: Status } {
  return error instanceof ApiError && error.status === status;
}

/** A path in the caller's namespace: `apiPath('actions', 'demo/hello')`. Slashes in a part separate segments. */
export function apiPath(...parts: string[]): string {
  const segments = parts.flatMap((part) => part.split('/'));
  // Browsers resolve dot segments, even encoded ones. With a space added they are rejected as invalid names.
  const encoded = segments.map((segment) => encodeURIComponent(/^\.\.?$/.test(segment) ? `${segment} ` : segment));
  return `/api/v1/namespaces/_/${encoded.join('/')}`;
}

/**
 * Sends the admin token to `/_admin/` and the namespace key to `/api/`. Resolves to the JSON body, or to `null` if the
 * body is empty. Rejects with an `ApiError`.
 */
export async function request<T>(method: string, path: string, options: RequestOptions = {}): Promise<T> {
  const { status, bytes } = await exchange(method, path, options);
  const json = tryParse(bytes);
  if (json === undefined) throw new ApiError(status, unexpected(status));
  return json as T;
}

/** Like `request`, for a response that need not be JSON. */
export async function requestBytes(method: string, path: string, options: RequestOptions = {}) {
  return (await exchange(method, path, options)).bytes;
}

async function exchange(method: string, path: string, options: RequestOptions) {
  const { query = {}, body, signal, timeoutMs = TIMEOUT_MS } = options;
  const isAdmin = path.startsWith('/_admin/');
  const own = isAdmin ? session.get().adminToken : path.startsWith('/api/') ? session.get().key : undefined;
  const secret = options.secret ?? own;
  const headers = new Headers(options.headers);
  if (secret) headers.set('Authorization', isAdmin ? `Bearer ${secret}` : `Basic ${btoa(secret)}`);
  const isRaw = body instanceof Uint8Array;
  if (body !== undefined) headers.set('Content-Type', isRaw ? 'application/octet-stream' : 'application/json');

  const timeout = AbortSignal.timeout(timeoutMs);
  let response: Response;
  let bytes: Uint8Array<ArrayBuffer>;
  try {
    response = await fetch(path + queryString(query), {
      method,
      headers,
      body: isRaw || typeof body === 'string' ? (body as BodyInit) : JSON.stringify(body),
      credentials: 'omit',
      cache: 'no-store',
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    });
    options.onHeaders?.(response.headers);
    bytes = new Uint8Array(await response.arrayBuffer());
  } catch (error) {
    if (signal?.aborted) throw error;
    const cause = timeout.aborted ? `did not answer within ${timeoutMs / 1000} s` : 'cannot be reached';
    throw new ApiError(0, `The node at ${window.location.host} ${cause}. Check that it is running.`);
  }

  if (response.ok) return { status: response.status, bytes };
  const json = tryParse(bytes);
  const reason = (json as { error?: unknown } | null | undefined)?.error;
  const message = typeof reason === 'string' ? reason : unexpected(response.status);
  if (response.status === 401 && secret && !options.secret) expire(secret, message);
  throw new ApiError(response.status, message, json);
}

function unexpected(status: number): string {
  return `Unexpected response with status ${status}.`;
}

function tryParse(bytes: Uint8Array): unknown {
  try {
    return bytes.length > 0 ? parseJson(new TextDecoder().decode(bytes)) : null;
  } catch {
    return undefined;
  }
}
