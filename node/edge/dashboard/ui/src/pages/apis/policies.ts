/**
 * Reads the policies of an operation from its Swagger document, by the rules of docs/events/api-policies.md.
 * The node has validated these members. Clients write `null` for absent ones.
 */
import { formatCount, plural, shellWord } from '../../format';
import { operationUrl, splitOperation, type Api } from './api';

interface Definition {
  type: 'apiKey' | 'oauth2';
  in?: 'header' | 'query' | null;
  name?: string | null;
  'x-key-type'?: string | null;
  'x-issuer'?: string;
}

interface RateLimit {
  rate: number | string;
  unit: string;
  units?: number | string | null;
  scope?: 'key' | 'api' | null;
}

/** Whether a key or token policy leaves the own URL and the host names of its action open. */
export type OwnUrl = 'open' | 'closed';

/** What both the document and an operation can declare. */
interface Declarations {
  security?: Record<string, string[] | null>[] | null;
  'x-ibm-rate-limit'?: RateLimit[] | null;
  'x-gateway-rate-limit'?: RateLimit[] | null;
  'x-whisp-own-url'?: OwnUrl | null;
}

export interface Swagger extends Declarations {
  securityDefinitions?: Record<string, Definition> | null;
  paths: Record<string, Record<string, Declarations | null> | null>;
}

export type Credential =
  | { type: 'key'; in: 'header' | 'query'; name: string; isId: boolean }
  | { type: 'token'; issuer: string; scopes: string[] };

export interface Policy {
  /** A caller must present all credentials of one alternative. An empty one admits everybody. */
  alternatives: Credential[][];
  /** The operation's own rate limits, which apply beside those of the API. */
  limits: string[];
  ownUrl: OwnUrl;
}

export function policyOf(swagger: Swagger, operation: string): Policy {
  const { method, path } = splitOperation(operation);
  const key = method === 'ANY' ? 'x-whisp-any-method' : method.toLowerCase();
  const own = Object.entries(swagger.paths[path] ?? {}).find(([verb]) => verb.toLowerCase() === key)?.[1] ?? {};
  const alternatives = alternativesOf(swagger, own);
  const ownUrl = own['x-whisp-own-url'] ?? swagger['x-whisp-own-url'] ?? 'closed';
  return { alternatives, limits: limitsOf(own, acceptsKeys(alternatives)), ownUrl };
}

export function isPublic({ alternatives }: Pick<Policy, 'alternatives'>): boolean {
  return alternatives.some((credentials) => credentials.length === 0);
}

/** A copy of `swagger` in which `state` holds for every operation. */
export function withOwnUrls(swagger: Swagger, state: OwnUrl): Swagger {
  const changed = structuredClone(swagger);
  for (const operation of Object.values(changed.paths).flatMap((item) => Object.values(item ?? {}))) {
    if (operation?.['x-whisp-own-url']) delete operation['x-whisp-own-url'];
  }
  return { ...changed, 'x-whisp-own-url': state };
}

/** The limits that all operations share. */
export function apiLimits(swagger: Swagger, api: Api): string[] {
  return limitsOf(swagger, api.usesKeys);
}

export function describeCredential(credential: Credential): string {
  if (credential.type === 'key') {
    const place = credential.in === 'query' ? 'query parameter' : 'header';
    return `${credential.isId ? 'Key ID' : 'Key'} in the ${place} ${credential.name}`;
  }
  const scopes = credential.scopes.length ? ` with scope ${credential.scopes.join(', ')}` : '';
  return `Token from ${credential.issuer}${scopes}`;
}

/** A curl command for an operation that needs only a key, preferring GET. */
export function exampleCall(swagger: Swagger, api: Api, key: { id: string; key: string }): string | undefined {
  const isGet = (operation: string) => Number(operation.startsWith('GET '));
  for (const operation of api.operations.toSorted((a, b) => isGet(b.operation) - isGet(a.operation))) {
    const { alternatives } = policyOf(swagger, operation.operation);
    const credentials = alternatives.find((all) => all.length > 0 && all.every(({ type }) => type === 'key'));
    if (!credentials) continue;
    const { method } = splitOperation(operation.operation);
    const words = ['GET', 'ANY'].includes(method) ? [] : method === 'HEAD' ? ['--head'] : ['-X', method];
    const query = new URLSearchParams();
    for (const credential of credentials.filter((credential) => credential.type === 'key')) {
      const value = credential.isId ? key.id : key.key;
      if (credential.in === 'query') query.set(credential.name, value);
      else words.push('-H', `${credential.name}: ${value}`);
    }
    const url = operationUrl(api, operation) + (query.size ? `?${query}` : '');
    return ['curl', ...words, url].map(shellWord).join(' ');
  }
  return undefined;
}

function alternativesOf(swagger: Swagger, operation: Declarations): Credential[][] {
  const definitions = new Map(Object.entries(swagger.securityDefinitions ?? {}));
  const all = Object.fromEntries([...definitions.keys()].map((name) => [name, null]));
  const security = operation.security ?? swagger.security ?? [all];
  if (security.length === 0) return [[]];
  return security.map((entry) => {
    const isPair = Object.keys(entry).filter((name) => definitions.get(name)?.type === 'apiKey').length > 1;
    return Object.entries(entry).flatMap(([name, scopes]): Credential[] => {
      const definition = definitions.get(name);
      if (definition?.type === 'apiKey') return [keyCredential(name, definition, isPair)];
      return definition ? [{ type: 'token', issuer: definition['x-issuer'] ?? '', scopes: scopes ?? [] }] : [];
    });
  });
}

/** A definition of a client ID takes the key itself unless a secret is required with it. */
function keyCredential(name: string, definition: Definition, isPair: boolean): Credential {
  const role = definition['x-key-type'] ?? name;
  const isId = role === 'client_id' || definition['x-key-type'] === 'clientId';
  const isSecret = role === 'client_secret' || definition['x-key-type'] === 'clientSecret';
  const fallback = isId ? 'X-Client-ID' : isSecret ? 'X-Client-Secret' : 'x-api-key';
  return { type: 'key', in: definition.in ?? 'header', name: definition.name ?? fallback, isId: isId && isPair };
}

function acceptsKeys(alternatives: Credential[][]): boolean {
  return alternatives.flat().some(({ type }) => type === 'key');
}

function limitsOf(declarations: Declarations, hasKeys: boolean): string[] {
  const limits = [...(declarations['x-ibm-rate-limit'] ?? []), ...(declarations['x-gateway-rate-limit'] ?? [])];
  return limits.map(({ rate, unit, units, scope }) => {
    const period = Number(units ?? 1) === 1 ? unit : plural(Number(units), unit);
    return `${formatCount(Number(rate))} per ${period}${(scope ? scope === 'key' : hasKeys) ? ' per key' : ''}`;
  });
}
