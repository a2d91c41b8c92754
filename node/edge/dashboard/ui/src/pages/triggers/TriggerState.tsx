import { nameWithin } from '../../api/entities';
import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import { session } from '../../api/session';
import { Badge } from '../../components';
import { useFailedWork } from '../attention/incidents';
import { FeedState } from './feedStatus';
import type { Feed, Reference, Trigger } from './types';

interface Props {
  name: string;
  feed?: Feed;
  /** Those of its rules, which need not be active. */
  actions: string[];
  /** Shown for a healthy trigger without a feed. */
  fallback?: string;
}

/** The state of the trigger's feed, unless that would hide an action that fails. */
export function TriggerState({ name, feed, actions, fallback }: Props) {
  // Lists of rules lack their status, so a trigger is read only if the status matters.
  const trigger = useApi<Trigger>(apiPath('triggers', name), { enabled: useFailedWork(actions).length > 0 }).data;
  const isFailing = useFailedWork(trigger ? activeActions(trigger) : actions).length > 0;
  if (isFailing && (!feed || feed.status.state === 'active')) return <ActionFails />;
  return feed ? <FeedState feed={feed} /> : fallback;
}

export function ActionFails() {
  return (
    <Badge tone="danger" dot>
      Action fails
    </Badge>
  );
}

export function activeActions({ rules = {} }: Trigger): string[] {
  return Object.values(rules).flatMap(({ action, status }) => (status === 'active' ? [actionName(action)] : []));
}

/** `demo/hello`, or `/other/demo/hello` for an action of another namespace. */
export function actionName({ path, name }: Reference): string {
  const qualified = `/${path}/${name}`;
  return nameWithin(session.get().namespace ?? '_', qualified) ?? qualified;
}
