import { useQuery } from '@tanstack/react-query';
import type { ReactNode } from 'react';

import { useRefusal } from '../../api/role';
import { Button, Card, Copyable, Facts, JsonView, Loading, Notice, Stat, Stats, Time } from '../../components';
import { formatCount, formatDateTime, plural } from '../../format';
import { invokeFeed, qualifyAction } from './feeds';
import { formatLag, stallReason } from './feedStatus';
import type { Feed, Incident } from './types';

/** Members of a configuration that only repeat the trigger's name. */
const NAMES = new Set(['name', 'namespace', 'triggerName']);
/** Members that an alarm reports in milliseconds. */
const DATES = new Set(['date', 'startDate', 'stopDate']);

interface Props {
  trigger: string;
  /** The trigger's `feed` annotation. */
  action?: string;
  /** Absent unless a built-in feed is running. */
  feed?: Feed;
}

export function FeedCard({ trigger, action, feed }: Props) {
  const refusal = useRefusal('deployer');
  // READ is an invocation, so it is not polled. A user's own feed action, or one of a stranger, runs only on request.
  const isBuiltIn = Boolean(action && qualifyAction(action)?.startsWith('/whisk.system/'));
  const isAutomatic = isBuiltIn && feed !== undefined && !refusal;
  const read = useQuery({
    queryKey: ['feed', trigger, action, feed?.status.dateChanged],
    queryFn: () => invokeFeed(action ?? '', trigger, 'READ'),
    enabled: isAutomatic,
    staleTime: 'static',
  });
  const config = (read.data as { config?: object } | null | undefined)?.config;
  const reason = feed && stallReason(feed);
  const readButton = action && (!isAutomatic || read.isError) && (
    <Button needs="deployer" isPending={read.isFetching} onPress={() => void read.refetch()}>
      Read configuration
    </Button>
  );

  return (
    <>
      {reason && <Notice tone={feed.status.state === 'disabled' ? 'info' : 'warning'}>{reason}</Notice>}
      {isBuiltIn && !feed && (
        <Notice tone="warning">
          This trigger names a built-in feed, but none is running. Delete it and create it again.
        </Notice>
      )}
      {feed && <GapNotice feed={feed} />}
      {feed && <Counters feed={feed} />}
      <Card title="Feed" actions={readButton || undefined}>
        <div className="stack">
          <Facts
            items={[
              ['Feed action', action && <code key="action">{action}</code>],
              ['Next fire', describeNextFire(feed?.status.nextFire)],
              ...(feed && config ? settingsOf(config, feed) : []),
              ['Node', feed?.status.node],
              ['Last error', describe(feed?.status.lastError)],
            ]}
          />
          {isAutomatic && read.isLoading && <Loading>Reading the configuration…</Loading>}
          {refusal && <p className="muted">You cannot read the configuration. {refusal}</p>}
          {read.error && !refusal && (
            <Notice tone="danger">The configuration could not be read. {read.error.message}</Notice>
          )}
          {!feed && read.isSuccess && <JsonView label="Configuration" value={read.data} />}
        </div>
      </Card>
    </>
  );
}

function GapNotice({ feed }: { feed: Feed }) {
  const { gaps, lastGap } = feed.status;
  if (!gaps) return null;
  return (
    <Notice tone="warning">
      This feed has missed events in {plural(gaps, 'gap')}.{' '}
      {lastGap && `Last gap, ${formatDateTime(Date.parse(lastGap.date))}: ${lastGap.message}`}
    </Notice>
  );
}

function Counters({ feed }: { feed: Feed }) {
  const { events, failures, gaps } = feed.status;
  return (
    <Stats>
      <Stat label="Events" value={formatCount(events)} hint="Fired, or dropped without a rule" />
      <Stat
        label="Lag"
        value={formatLag(feed)}
        hint={feed.status.lag === undefined ? 'Not reported' : 'Not yet fired'}
      />
      <Stat
        label="Unreadable events"
        value={formatCount(failures)}
        hint="Too large or undecodable"
        tone={failures ? 'danger' : undefined}
      />
      <Stat
        label="Gaps"
        value={formatCount(gaps)}
        hint="Skipped, or lost at the source"
        tone={gaps ? 'danger' : undefined}
      />
    </Stats>
  );
}

function describeNextFire(date?: string) {
  const ms = Date.parse(date ?? '');
  return Number.isNaN(ms) ? undefined : formatDateTime(ms);
}

function describe(incident?: Incident) {
  return (
    incident && (
      <>
        {incident.message}{' '}
        <span className="muted">
          <Time ms={Date.parse(incident.date)} />
        </span>
      </>
    )
  );
}

function settingsOf(config: object, feed: Feed): [string, ReactNode][] {
  const settings = Object.entries(config).filter(([name]) => !NAMES.has(name));
  return settings.map(([name, value]: [string, unknown]) => {
    if (DATES.has(name) && typeof value === 'number') return [name, formatDateTime(value)];
    const text = typeof value === 'string' ? value : JSON.stringify(value);
    const isWebhookUrl = name === 'url' && feed.source === 'webhook';
    return isWebhookUrl
      ? ['Webhook URL', <Copyable key={name} text={text} label="Copy URL" />]
      : [name, <code key={name}>{text}</code>];
  });
}
