/** The user's credentials. They are kept in `sessionStorage`, so they end with the tab, and never in a cookie. */
import { readStored, writeStored } from '../storage';
import { Store, useStore } from '../store';

export interface Session {
  key?: string;
  /** The namespace of `key`. */
  namespace?: string;
  /** Who signed in, if `key` is from single sign-on. */
  person?: string;
  adminToken?: string;
  /** Why a credential was dropped. */
  notice?: string;
}

const STORED = ['key', 'namespace', 'person', 'adminToken'] as const;

/** What the user entered. */
let entered: Session = Object.fromEntries(
  STORED.map((name) => [name, readStored('sessionStorage', name)]).filter(([, value]) => value),
);
/** What a development node provides. It is not stored, because it changes when the node restarts. */
let provided: Session = {};

export const session = new Store<Session>({ ...entered });

export function useSession(): Session {
  return useStore(session);
}

/** The signed-in namespace. For pages that the shell shows only with a namespace key. */
export function useNamespace(): string {
  return useSession().namespace ?? '_';
}

/** Whether signing out would remove anything. */
export function hasEnteredCredentials(): boolean {
  return Boolean(entered.key ?? entered.adminToken);
}

export function signIn(credentials: Session): void {
  entered = { ...entered, ...credentials };
  publish();
}

export function signInForDevelopment(credentials: Session): void {
  provided = credentials;
  publish();
}

export function signOut(): void {
  entered = {};
  publish();
}

/** Drops a credential that the node has rejected. */
export function expire(secret: string, cause: string): void {
  const current = session.get();
  if (secret !== current.key && secret !== current.adminToken) return;
  for (const source of [entered, provided]) {
    if (source.adminToken === secret) delete source.adminToken;
    if (source.key === secret) {
      delete source.key;
      delete source.namespace;
      delete source.person;
    }
  }
  publish(`The ${secret === current.key ? 'namespace key' : 'admin token'} is no longer valid. ${cause}`);
}

function publish(notice?: string): void {
  for (const name of STORED) writeStored('sessionStorage', name, entered[name]);
  session.set({ ...provided, ...entered, notice });
}
