/** Single sign-on by the code flow. The node talks to the provider; the tab keeps what ties the code to it. */
import { readStored, writeStored } from '../storage';
import { Store } from '../store';
import { hasStatus, request } from './http';
import { session, signIn, signOut } from './session';

const BASE = '/api/v1/sso';
export const PROVIDERS_PATH = `${BASE}/providers`;
const ATTEMPT = 'ssoAttempt';

interface Attempt {
  provider: string;
  state: string;
  verifier: string;
  /** The page that the person asked for. */
  fragment: string;
}

export interface Choice {
  provider: string;
  /** The role in each. */
  namespaces: Record<string, string>;
  ticket: string;
}

/** The state after the provider's redirect. `undefined` if there was none, or once the sign-in is complete. */
export const callback = new Store<{ choice?: Choice; error?: string; warning?: string } | undefined>(undefined);

export async function beginSignIn(provider: string): Promise<void> {
  const { url, ...kept } = await request<{ url: string; state: string; verifier: string }>(
    'POST',
    `${BASE}/authorize`,
    { body: { provider, redirectUri: redirectUri() }, secret: '' },
  );
  const fragment = window.location.hash === '#/sign-in' ? '' : window.location.hash;
  writeStored('sessionStorage', ATTEMPT, JSON.stringify({ ...kept, provider, fragment } satisfies Attempt));
  window.location.assign(url);
}

/** Continues a sign-in if the provider has redirected to this page. */
export function resumeSignIn(): void {
  const query = new URLSearchParams(window.location.search);
  if (!query.has('code') && !query.has('error')) return;
  const attempt = JSON.parse(readStored('sessionStorage', ATTEMPT) ?? 'null') as Attempt | null;
  writeStored('sessionStorage', ATTEMPT, undefined);
  // Keeps the code out of the history.
  window.history.replaceState(null, '', redirectUri());
  if (attempt?.state !== query.get('state')) {
    return callback.set({ error: 'This sign-in did not begin in this tab, or the browser blocks session storage.' });
  }
  const { provider, verifier, fragment } = attempt;
  if (fragment) window.location.replace(fragment);
  if (query.has('error')) {
    const cause = query.get('error_description') ?? query.get('error');
    return callback.set({ error: `The identity provider '${provider}' refused: ${cause}` });
  }
  const authorization = { code: query.get('code'), iss: query.get('iss'), verifier, redirectUri: redirectUri() };
  void login(provider, { authorization });
}

export function chooseNamespace({ provider, ticket }: Choice, namespace: string): void {
  void login(provider, { ticket, namespace });
}

/** Forgets the credentials, and invalidates a key from single sign-on. */
export async function endSession(): Promise<void> {
  const { key, person } = session.get();
  signOut();
  if (!key || !person) return;
  try {
    await request('POST', `${BASE}/logout`, { secret: key });
  } catch (error) {
    if (hasStatus(error, 401)) return;
    const notice = `This tab has forgotten its key, but the key is valid until it expires. ${(error as Error).message}`;
    session.set({ ...session.get(), notice });
  }
}

async function login(provider: string, proof: object): Promise<void> {
  type Outcome = { key: string; namespace: string; person: string; warnings?: string[] } | Omit<Choice, 'provider'>;
  callback.set({});
  try {
    const outcome = await request<Outcome>('POST', `${BASE}/login`, { body: { provider, ...proof }, secret: '' });
    if ('ticket' in outcome) return callback.set({ choice: { ...outcome, provider } });
    signIn({ key: outcome.key, namespace: outcome.namespace, person: outcome.person });
    callback.set(outcome.warnings && { warning: outcome.warnings.join(' ') });
  } catch (error) {
    callback.set({ error: (error as Error).message });
  }
}

function redirectUri(): string {
  return new URL('.', window.location.href).href;
}
