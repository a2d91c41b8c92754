/** Reads the status of built-in feeds, and invokes feed actions as `wsk trigger` does. */
import { useQuery, type UseQueryResult } from '@tanstack/react-query';

import { nameProblem } from '../../api/entities';
import { apiPath, hasStatus, request } from '../../api/http';
import { session } from '../../api/session';
import type { Activation } from '../../api/types';
import { PROTECT_PARAMETERS } from '../actions/traits';
import type { Feed } from './types';
import { keepWarnings } from './warnings';

const PAGE_SIZE = 200;
export const POLL_INTERVAL_MS = 3000;

/** The namespace's built-in feeds, by trigger name. */
export function useFeeds({ enabled = true } = {}): UseQueryResult<Map<string, Feed>> {
  return useQuery({
    queryKey: ['feeds'],
    enabled,
    refetchInterval: POLL_INTERVAL_MS,
    queryFn: async ({ signal }) => {
      const feeds = new Map<string, Feed>();
      for (let skip = 0; ; skip += PAGE_SIZE) {
        const page = await request<Feed[]>('GET', apiPath('feeds'), { query: { limit: PAGE_SIZE, skip }, signal });
        for (const feed of page) feeds.set(feed.name, feed);
        if (page.length < PAGE_SIZE) return feeds;
      }
    },
  });
}

/** `/namespace/[package/]action` for a name as `wsk` takes it, or `undefined` if it is not an action's name. */
export function qualifyAction(name: string): string | undefined {
  const parts = name.replace(/^\//, '').split('/');
  if (!name.startsWith('/') && parts.length < 3) parts.unshift('_');
  if (parts[0] === '_') parts[0] = session.get().namespace ?? '_';
  const isValid = parts.length >= 2 && parts.length <= 3 && !parts.some(nameProblem);
  return isValid ? `/${parts.join('/')}` : undefined;
}

/** Resolves to the feed action's result, or rejects with its error. Keeps the warnings of a change. */
export async function invokeFeed(
  feed: string,
  trigger: string,
  lifecycleEvent: 'CREATE' | 'READ' | 'UPDATE' | 'DELETE',
  parameters: object = {},
): Promise<unknown> {
  const [, owner, ...name] = qualifyAction(feed)?.split('/').map(encodeURIComponent) ?? [];
  if (!owner) throw new Error(`"${feed}" is not the name of an action.`);
  const { key: authKey, namespace = '_' } = session.get();
  const body = { ...parameters, lifecycleEvent, triggerName: `/${namespace}/${trigger}`, authKey };
  const path = `/api/v1/namespaces/${owner}/actions/${name.join('/')}`;
  let activation: Partial<Activation>;
  try {
    activation = await request('POST', path, { query: { blocking: true }, body });
  } catch (error) {
    if (hasStatus(error, 404) || hasStatus(error, 403)) {
      throw new Error(`The feed action ${feed} does not exist or you may not call it. ${error.message}`, {
        cause: error,
      });
    }
    throw hasStatus(error, 502) ? new Error(failureText(error.body) ?? error.message, { cause: error }) : error;
  }
  if (!activation.response) {
    throw new Error(`The feed action ${feed} has not finished. Its activation is ${activation.activationId}.`);
  }
  if (lifecycleEvent !== 'READ') keepWarnings(trigger, activation.response.result);
  return activation.response.result;
}

function failureText(activation: unknown): string | undefined {
  const error = (activation as { response?: { result?: { error?: unknown } } } | undefined)?.response?.result?.error;
  // Some feeds nest their message, as OpenWhisk's do.
  const cause = (error as { error?: unknown } | null | undefined)?.error ?? error;
  return typeof cause === 'string' ? cause : JSON.stringify(cause);
}

/** Deletes the trigger again if its feed cannot be created. */
export async function createTriggerWithFeed(name: string, feed: string, parameters: object): Promise<void> {
  const path = apiPath('triggers', name);
  // A binding of a webhook's package may have any name.
  const protection = /(^|\/)(receive|webhook)$/.test(feed) ? [{ key: PROTECT_PARAMETERS, value: true }] : [];
  await request('PUT', path, { body: { annotations: [{ key: 'feed', value: qualifyAction(feed) }, ...protection] } });
  try {
    await invokeFeed(feed, name, 'CREATE', parameters);
  } catch (error) {
    await request('DELETE', path).catch(() => {
      throw new Error(`${(error as Error).message} The trigger still exists; delete it before you try again.`);
    });
    throw error;
  }
}
