import { useState } from 'react';

import { noCheck } from '../../api/dependents';
import { apiPath, request } from '../../api/http';
import { useApi } from '../../api/queries';
import { useRefusal, useRole } from '../../api/role';
import { Badge, Button, Card, FormDialog, Item, Items, LinkButton, Notice, Time } from '../../components';
import { formatCount } from '../../format';
import { useAppsWithStatus } from '../apps/api';
import { MissingNodes } from '../apps/Status';
import type { DeadLetter } from '../dead-letters/letter';
import { useCalledLinks } from '../references';
import { useSchedules } from '../schedules/api';
import { useFeeds } from '../triggers/feeds';
import { useFailedCalls } from './failedCalls';
import { LastFailure, useIncidents } from './incidents';
import { findProblems, MAX_DEAD_LETTERS, type Problem } from './problems';
import { rank, type RankedProblem } from './ranking';

const SHOWN_AT_FIRST = 3;
const DEAD_LETTERS = { query: { limit: MAX_DEAD_LETTERS }, refetchInterval: 10_000 };

/** The namespace's problems. It says that there are none only if every source has answered. */
export function Attention() {
  const role = useRole();
  const mayReadLetters = !useRefusal('deployer') && role !== undefined;
  const letters = useApi<DeadLetter[]>(apiPath('dead-letters'), { ...DEAD_LETTERS, enabled: mayReadLetters });
  const apps = useAppsWithStatus();
  const feeds = useFeeds();
  const schedules = useSchedules();
  const incidents = useIncidents();
  const calls = useFailedCalls();
  const found = findProblems({
    apps: apps.data,
    feeds: feeds.data,
    schedules: schedules.data,
    incidents: incidents.data,
    calls: calls.data,
    deadLetters: letters.data,
  });
  const problems = rank(found, calls.data);

  const named = { apps, feeds, schedules, calls, 'background work': incidents, 'dead letters': letters };
  const sources = Object.entries(named);
  const failed = sources.flatMap(([name, { error }]) => (error ? [{ name, error }] : []));
  const isLoading = sources.some(([, source]) => source.isLoading);
  return (
    <>
      <MissingNodes names={apps.data?.[0]?.status?.missingNodes} />
      {failed[0] && (
        <Notice tone="warning">
          These could not be checked: {failed.map(({ name }) => name).join(', ')}. {failed[0].error.message}
        </Notice>
      )}
      {problems.length > 0 && <ProblemList problems={problems} />}
      {problems.length === 0 && failed.length === 0 && (
        <Notice tone={isLoading ? 'info' : 'success'}>
          {isLoading ? 'Checking functions, schedules, feeds and apps…' : 'Nothing needs attention.'}
        </Notice>
      )}
    </>
  );
}

function ProblemList({ problems }: { problems: RankedProblem[] }) {
  const [showsAll, setShowsAll] = useState(false);
  const [dismissed, setDismissed] = useState<string>();
  const shown = showsAll ? problems : problems.slice(0, SHOWN_AT_FIRST);
  const linkTo = useCalledLinks(shown.filter(({ subject }) => subject === 'Function').map(({ name }) => name));
  return (
    <Card title="Needs attention" flush>
      <Items label="Needs attention">
        {shown.map((problem) => (
          <ProblemItem
            key={problem.key}
            problem={problem}
            href={problem.subject === 'Function' ? linkTo(problem.name) : problem.href}
            onDismiss={setDismissed}
          />
        ))}
      </Items>
      {shown.length < problems.length && (
        <div className="card-footer">
          <Button onPress={() => setShowsAll(true)}>Show all {formatCount(problems.length)}</Button>
        </div>
      )}
      {dismissed && <Dismiss name={dismissed} onClose={() => setDismissed(undefined)} />}
    </Card>
  );
}

interface ProblemItemProps {
  problem: RankedProblem;
  href?: string;
  onDismiss: (incident: string) => void;
}

function ProblemItem({ problem, href, onDismiss }: ProblemItemProps) {
  const { tone, subject, name, callsHref, summary, error, time, activationId, incident, related } = problem;
  return (
    <Item
      title={name}
      href={href}
      badges={
        <>
          <Badge tone={tone} dot>
            {subject}
          </Badge>
          <span className="hint">{time != null && <Time ms={time} />}</span>
        </>
      }
      error={error}
      actions={
        (callsHref ?? activationId ?? incident) && (
          <>
            {callsHref && <LinkButton href={callsHref}>Failed calls</LinkButton>}
            {activationId && <LastFailure id={activationId} />}
            {incident && (
              <Button needs="deployer" aria-label={`Dismiss ${name}`} onPress={() => onDismiss(incident)}>
                Dismiss
              </Button>
            )}
          </>
        )
      }
    >
      <p className="muted">
        {summary}
        {related.map((other) => (
          <Related key={other.key} problem={other} mainName={name} />
        ))}
      </p>
    </Item>
  );
}

function Related({ problem: { name, summary, href, callsHref }, mainName }: { problem: Problem; mainName: string }) {
  const text = name === mainName ? summary : `${name}: ${summary}`;
  const target = callsHref ?? href;
  return <> {target ? <a href={target}>{text}</a> : text}</>;
}

function Dismiss({ name, onClose }: { name: string; onClose: () => void }) {
  const dismiss = () => request('DELETE', apiPath('incidents'), { query: { name } });
  return (
    <FormDialog
      check={noCheck('It only hides a report until the next failure.')}
      title={`Dismiss the failures of ${name}?`}
      submitLabel="Dismiss"
      onSubmit={dismiss}
      onClose={onClose}
    >
      <p>
        This closes its open incidents for everyone, and further failures open a new one. Failed calls of the last hour
        stay listed as a warning.
      </p>
    </FormDialog>
  );
}
