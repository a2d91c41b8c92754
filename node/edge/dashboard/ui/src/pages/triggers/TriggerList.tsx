import { useState } from 'react';

import { matcher, textAnnotation } from '../../api/entities';
import { useList } from '../../api/queries';
import type { Entity } from '../../api/types';
import {
  Badge,
  Button,
  Card,
  EmptyState,
  Loaded,
  Notice,
  Page,
  SearchField,
  Table,
  Time,
  type Column,
} from '../../components';
import { formatCount, MISSING, plural } from '../../format';
import { links } from '../../links';
import { useQueryParam } from '../../router';
import { useFeeds } from './feeds';
import { formatLag } from './feedStatus';
import { NewTriggerDialog } from './NewTriggerDialog';
import { sourceLabel } from './sources';
import { actionName, TriggerState } from './TriggerState';
import type { Feed, RuleSummary } from './types';
import { FeedWarnings } from './warnings';

interface Row {
  name: string;
  /** Empty without a feed. */
  source: string;
  feed?: Feed;
  /** One for each rule, once the rules are loaded. */
  actions?: string[];
}

const COLUMNS: Column<Row>[] = [
  { header: 'Name', cell: (row) => row.name, sortBy: (row) => row.name, narrowWidth: 100 },
  {
    header: 'Feed',
    cell: ({ source }) => <span title={source}>{source || MISSING}</span>,
    sortBy: (row) => row.source,
    width: 120,
    secondary: true,
  },
  {
    header: 'State',
    cell: ({ name, feed, actions = [] }) => (
      <TriggerState name={name} feed={feed} actions={actions} fallback={MISSING} />
    ),
    sortBy: (row) => row.feed?.status.state ?? '',
    width: 120,
    narrowWidth: 110,
  },
  {
    header: 'Next fire',
    cell: ({ feed }) => <Time ms={Date.parse(feed?.status.nextFire ?? '')} />,
    sortBy: (row) => Date.parse(row.feed?.status.nextFire ?? '') || Number.MAX_SAFE_INTEGER,
    width: 84,
    secondary: true,
  },
  {
    header: 'Gaps',
    cell: (row) => <Gaps feed={row.feed} />,
    sortBy: (row) => row.feed?.status.gaps ?? -1,
    width: 124,
    narrowWidth: 130,
  },
  { header: 'Rules', cell: (row) => formatCount(row.actions?.length), width: 60, align: 'end', secondary: true },
  {
    header: 'Events',
    cell: (row) => formatCount(row.feed?.status.events),
    sortBy: (row) => row.feed?.status.events ?? -1,
    width: 80,
    align: 'end',
    secondary: true,
  },
  {
    header: 'Lag',
    cell: ({ feed }) => (feed ? formatLag(feed) : MISSING),
    sortBy: (row) => row.feed?.status.lag ?? -1,
    width: 120,
    align: 'end',
    secondary: true,
  },
  { header: 'Last error', cell: (row) => <LastError feed={row.feed} />, secondary: true },
];

export function TriggerList() {
  const triggers = useList<Entity>('triggers');
  const rules = useList<RuleSummary>('rules');
  const feeds = useFeeds({ enabled: Boolean(triggers.data?.length) });
  const [search, setSearch] = useQueryParam('q');
  const [isCreating, setCreating] = useState(false);

  const actions = new Map<string, string[]>();
  for (const { trigger, action } of rules.data ?? []) {
    actions.set(trigger.name, [...(actions.get(trigger.name) ?? []), actionName(action)]);
  }
  const rowOf = (trigger: Entity): Row => {
    const feed = feeds.data?.get(trigger.name);
    const source = sourceLabel(textAnnotation(trigger, 'feed') ?? feed?.source ?? '');
    return { name: trigger.name, source, feed, actions: rules.data && (actions.get(trigger.name) ?? []) };
  };
  const matches = matcher(search);

  return (
    <Page
      title="Triggers"
      description="Named events. A feed fires its trigger from a schedule or an outside source."
      actions={
        <Button needs="deployer" variant="primary" icon="plus" onPress={() => setCreating(true)}>
          New trigger
        </Button>
      }
    >
      <FeedWarnings />
      {feeds.error && !triggers.error && (
        <Notice tone="warning">The state of the feeds could not be updated. {feeds.error.message}</Notice>
      )}
      <Loaded query={triggers}>
        {(all) => {
          const rows = all
            .map(rowOf)
            .filter((row) => matches(`${row.name} ${row.source} ${row.feed?.status.state ?? ''}`));
          return (
            <Card flush>
              {all.length === 0 ? (
                <EmptyState icon="trigger" title="No triggers yet">
                  Create one to run actions on a schedule, from a webhook, or from Kafka, MQTT or a database.
                </EmptyState>
              ) : (
                <>
                  <div className="toolbar">
                    <SearchField label="Search triggers" value={search} onChange={setSearch} />
                    <span className="hint push" role="status">
                      {plural(rows.length, 'trigger')}
                    </span>
                  </div>
                  <Table
                    label="Triggers"
                    columns={COLUMNS}
                    rows={rows}
                    rowKey={(row) => row.name}
                    rowHref={(row) => links.trigger(row.name)}
                    empty={<EmptyState title="No trigger matches">Search by name, feed or state.</EmptyState>}
                  />
                </>
              )}
            </Card>
          );
        }}
      </Loaded>
      {isCreating && <NewTriggerDialog onClose={() => setCreating(false)} />}
    </Page>
  );
}

/** Their number, and the time of the last. */
function Gaps({ feed }: { feed?: Feed }) {
  const { gaps, lastGap } = feed?.status ?? {};
  if (!gaps) return formatCount(gaps);
  return (
    <span title={lastGap?.message}>
      <Badge tone="danger">{formatCount(gaps)}</Badge> {lastGap && <Time ms={Date.parse(lastGap.date)} />}
    </span>
  );
}

function LastError({ feed }: { feed?: Feed }) {
  const error = feed?.status.lastError;
  if (!error) return MISSING;
  return (
    <span title={error.message}>
      <span className="muted">
        <Time ms={Date.parse(error.date)} />
      </span>{' '}
      {error.message}
    </span>
  );
}
