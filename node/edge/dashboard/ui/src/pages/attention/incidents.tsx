/** The failures that the cluster has seen, and that have not recovered. */
import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import { LinkButton, Notice, Time } from '../../components';
import { plural } from '../../format';
import { links } from '../../links';
import { rangeBackTo } from '../stats/period';

const RELOAD_MS = 5000;
/** How long before an incident of calls its first failure can have been. */
const CALLS_WINDOW_MS = 6 * 60_000;
const MAX_NOTICES = 3;

export interface OpenIncident {
  /** `work` is background work, a task or a scheduled run that failed for good. `calls` are all others. */
  kind: 'work' | 'calls' | 'rule' | 'feed' | 'rollout' | 'app' | 'worker' | 'notification';
  name: string;
  process?: string | null;
  summary: string;
  count: number;
  since: number;
  last: number;
  message: string | null;
  activationId?: string | null;
}

export function useIncidents() {
  return useApi<OpenIncident[]>(apiPath('incidents'), { refetchInterval: RELOAD_MS });
}

/** The incidents of the background work of the actions or apps `names`. */
export function useFailedWork(names: string[]): OpenIncident[] {
  return useIncidents().data?.filter(({ kind, name }) => kind === 'work' && names.includes(name)) ?? [];
}

export function FailedWorkNotices({ names }: { names: string[] }) {
  const { error } = useIncidents();
  const failed = useFailedWork(names);
  if (error && names.length > 0) {
    return <Notice tone="warning">Background work could not be checked. {error.message}</Notice>;
  }
  return failed.slice(0, MAX_NOTICES).map(({ name, process, count, last, message, activationId }) => (
    <Notice key={`${name}:${process}`} tone="danger" action={activationId && <LastFailure id={activationId} />}>
      {process ? `${process} of ${name}` : name} failed {count > 1 && `${plural(count, 'time')}, most recently `}
      <Time ms={last} />. {message}
    </Notice>
  ));
}

/** Says that many calls of the action or app `name` fail. */
export function FailingCallsNotice({ name }: { name: string }) {
  const incident = useIncidents().data?.find((it) => it.kind === 'calls' && it.name === name);
  if (!incident) return null;
  return (
    <Notice tone="danger" action={<LinkButton href={failedCallsOf(incident)}>Failed calls</LinkButton>}>
      Its calls began to fail <Time ms={incident.since} />. {incident.message}
    </Notice>
  );
}

export function failedCallsOf({ name, since }: OpenIncident): string {
  return links.failedCalls({ name, range: rangeBackTo(since - CALLS_WINDOW_MS)?.value });
}

export function LastFailure({ id }: { id: string }) {
  return <LinkButton href={links.activation(id)}>Last failure</LinkButton>;
}
