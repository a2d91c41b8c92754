/** Collects what needs attention. Several sources can report one problem, which is then listed once. */
import { formatCount, formatDateTime, plural } from '../../format';
import { links } from '../../links';
import { href } from '../../router';
import type { App } from '../apps/api';
import { isFailure } from '../apps/StateBadge';
import type { DeadLetter } from '../dead-letters/letter';
import { processOf, type Schedule } from '../schedules/api';
import { stallReason } from '../triggers/feedStatus';
import type { Feed } from '../triggers/types';
import type { FailedCalls, RecentFailures } from './failedCalls';
import { failedCallsOf, type OpenIncident } from './incidents';

export interface Problem {
  /** The same for all reports of one problem. */
  key: string;
  /** The function or app that has to be mended, if any. */
  culprit?: string;
  /** How many calls have failed, as far as its source knows. */
  failures?: number;
  tone: 'danger' | 'warning';
  subject: 'App' | 'Schedule' | 'Feed' | 'Function' | 'Rule' | 'Work' | 'Notification';
  name: string;
  /** A function has none here, because its name may have no page. */
  href?: string;
  /** The list of the calls that failed. */
  callsHref?: string;
  summary: string;
  error?: string | null;
  time?: number | null;
  activationId?: string | null;
  /** The name of the incident, if dismissing that removes the problem. */
  incident?: string;
}

/** Only so many dead letters are read, the newest. */
export const MAX_DEAD_LETTERS = 200;

/** A source is absent until it is loaded. */
interface Sources {
  apps?: App[];
  feeds?: Map<string, Feed>;
  schedules?: Schedule[];
  incidents?: OpenIncident[];
  calls?: RecentFailures;
  deadLetters?: DeadLetter[];
}

/** Those of the sources that say the most come first. */
export function findProblems(sources: Sources): Problem[] {
  const { apps, feeds, schedules = [], incidents = [], calls, deadLetters = [] } = sources;
  // An earlier source says more about a problem than a later one.
  const reports = [
    (apps ?? []).flatMap(ofHealth),
    [...(feeds?.values() ?? [])].flatMap(ofFeed),
    schedules.flatMap((schedule) => ofSchedule(schedule, incidents)),
    incidents.map((incident) => ofIncident(incident, apps)).sort((a, b) => a.key.localeCompare(b.key)),
    (calls?.functions ?? []).map(ofCalls),
    // The incident of work without retries says all about its letters.
    ofDeadLetters(deadLetters.filter(({ expires }) => !expires)),
  ];
  const problems: Problem[] = [];
  for (const report of reports) {
    const known = new Set(problems.map(({ key }) => key));
    problems.push(...report.filter(({ key }) => !known.has(key)));
  }
  return problems;
}

const workKey = (name: string, process?: string | null) => `work:${name}:${process ?? ''}`;
const aboutApp = (name: string) =>
  ({ key: `app:${name}`, culprit: name, subject: 'App', name, href: links.app(name) }) as const;
const aboutFeed = (name: string) =>
  ({ key: `feed:${name}`, subject: 'Feed', name, href: links.trigger(name) }) as const;
const aboutSchedule = (name: string) =>
  ({ ...aboutFeed(name), subject: 'Schedule', href: links.schedules(name) }) as const;
const aboutFunction = (name: string) => ({ key: workKey(name), culprit: name, subject: 'Function', name }) as const;

function ofHealth({ name, status }: App): Problem[] {
  if (!status?.reason) return [];
  const { health, reason, lastError } = status;
  const tone = health === 'down' ? 'danger' : 'warning';
  const summary = `It is ${health}: ${reason}.`;
  return [{ ...aboutApp(name), tone, summary, error: lastError?.message, time: lastError?.time }];
}

function ofFeed(feed: Feed): Problem[] {
  const { state } = feed.status;
  const summary = stallReason(feed);
  // A feed is also disabled when a user pauses it, and after its last planned fire.
  if (!summary || state === 'disabled') return [];
  return [{ ...aboutFeed(feed.name), tone: state === 'retrying' ? 'danger' : 'warning', summary }];
}

function ofSchedule(schedule: Schedule, incidents: OpenIncident[]): Problem[] {
  const { name, targets, state, problem, lastRun } = schedule;
  const about = aboutSchedule(name);
  if (state === 'waiting') return [{ ...about, tone: 'warning', summary: problem ?? 'Its runs are waiting.' }];
  // No further run would clear the problem of a schedule that has stopped, so it is left to its incident.
  if (state !== 'active' || !lastRun || !isFailure(lastRun.state)) return [];
  const keys = targets.map((target) => workKey(target, processOf(schedule)));
  const incident = incidents.find((it) => it.kind === 'work' && keys.includes(workKey(it.name, it.process)));
  const key = incident ? workKey(incident.name, incident.process) : (keys[0] ?? name);
  const summary = incident && incident.count > 1 ? `${plural(incident.count, 'run')} failed.` : 'Its last run failed.';
  const error = lastRun.error ?? incident?.message;
  const cause = { key, culprit: incident?.name ?? targets[0], failures: incident?.count ?? 1 };
  return [{ ...about, ...cause, tone: 'danger', summary, error, time: lastRun.end, activationId: lastRun.id }];
}

function ofIncident(incident: OpenIncident, apps?: App[]): Problem {
  const { kind, name, process, summary, count, last, message, activationId } = incident;
  const failures = kind === 'work' || kind === 'calls' ? count : 0;
  const isApp = apps?.some((app) => app.name === name);
  const details = { tone: 'danger', failures, error: message, time: last, activationId, incident: name } as const;
  const processes = { ...details, ...aboutApp(name), href: links.app(name, { tab: 'processes' }) };
  switch (kind) {
    case 'work':
      return process
        ? { ...processes, key: workKey(name, process), summary: `The task ${process} failed ${plural(count, 'time')}.` }
        : { ...details, ...aboutFunction(name), summary: `${plural(count, 'background call')} failed.` };
    case 'calls': {
      const about = isApp ? aboutApp(name) : aboutFunction(name);
      const summary = `Its calls have been failing since ${formatDateTime(incident.since)}.`;
      return { ...details, ...about, summary, callsHref: failedCallsOf(incident) };
    }
    case 'rule': {
      const about = { key: `rule:${name}`, subject: 'Rule', name, href: links.rule(name) } as const;
      return { ...details, ...about, summary: 'Its action is gone, so it runs nothing.' };
    }
    case 'feed':
      if (process === 'signature') return { ...details, ...aboutFeed(name), summary: 'It has refused a signature.' };
      // Any other process is the feed of an app's schedule.
      if (process) return { ...processes, key: `feed:${name}:${process}`, summary: 'A schedule has stalled.' };
      return { ...details, ...aboutFeed(name), summary: 'It has stalled.' };
    case 'rollout': {
      const rollout = { ...details, ...aboutApp(name), key: `rollout:${name}` };
      if (isApp === false) return { ...rollout, href: undefined, summary: 'Its first deployment failed.' };
      return { ...rollout, summary: 'Its last rollout failed.' };
    }
    case 'notification':
      return { ...details, key: `notification:${name}`, subject: 'Notification', name, summary };
    case 'app':
      return { ...details, ...aboutApp(name), summary: 'It is down.' };
    case 'worker':
      return { ...processes, summary: 'Not all of its workers run.' };
  }
}

function ofCalls({ name, errors, calls, version, isFromRecords }: FailedCalls): Problem {
  const share = isFromRecords
    ? `At least ${plural(errors, 'call')}`
    : `${formatCount(errors)} of ${plural(calls, 'call')}`;
  const summary = `${share}${version ? ` of version ${version}` : ''} failed in the last hour.`;
  return { ...aboutFunction(name), tone: 'warning', summary, callsHref: links.failedCalls({ name, range: '1h' }) };
}

function ofDeadLetters(letters: DeadLetter[]): Problem[] {
  const atLeast = letters.length >= MAX_DEAD_LETTERS ? 'at least ' : '';
  return [...new Set(letters.map(({ action }) => action))].map((qualified) => {
    const count = letters.filter(({ action }) => action === qualified).length;
    // The other sources name a function without its namespace.
    const name = qualified.slice(qualified.indexOf('/') + 1);
    const summary = `It has ${atLeast}${plural(count, 'dead letter')} to redrive or delete.`;
    const about = { key: `dead letters:${qualified}`, culprit: name, subject: 'Work', name } as const;
    return { ...about, tone: 'warning', failures: count, href: href(['dead-letters']), summary };
  });
}
