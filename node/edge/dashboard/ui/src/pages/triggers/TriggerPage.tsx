import { useState } from 'react';

import { textAnnotation } from '../../api/entities';
import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import { Button, Card, EmptyState, LinkButton, Loaded, Page, Table, type Column } from '../../components';
import { links } from '../../links';
import { href } from '../../router';
import { FailedWorkNotices } from '../attention/incidents';
import { Parameters } from '../parameters/Parameters';
import { DeleteTriggerDialog } from './DeleteTriggerDialog';
import { FeedCard } from './FeedCard';
import { useFeeds } from './feeds';
import { FireCard, RecentFires } from './fires';
import { NewRuleDialog } from './NewRuleDialog';
import { ActionLink, RuleSwitch } from './rules';
import { activeActions, TriggerState } from './TriggerState';
import type { Reference, RuleStatus, Trigger } from './types';
import { FeedWarnings } from './warnings';

interface RuleRow {
  name: string;
  action: Reference;
  status: RuleStatus;
}

const RULE_COLUMNS: Column<RuleRow>[] = [
  { header: 'Rule', cell: (rule) => rule.name },
  { header: 'Action', cell: (rule) => <ActionLink action={rule.action} /> },
  { header: 'Active', cell: (rule) => <RuleSwitch name={rule.name} status={rule.status} />, width: 80 },
];

export function TriggerPage({ name }: { name: string }) {
  const query = useApi<Trigger>(apiPath('triggers', name));
  const feeds = useFeeds();
  const [dialog, setDialog] = useState<'delete' | 'rule'>();
  const close = () => setDialog(undefined);
  const feed = feeds.data?.get(name);
  const feedAction = query.data && textAnnotation(query.data, 'feed');
  const actions = query.data ? activeActions(query.data) : [];
  const missing = (
    <Card>
      <EmptyState
        icon="trigger"
        title="No such trigger"
        action={<LinkButton href={href(['triggers'])}>All triggers</LinkButton>}
      >
        It may have been deleted.
      </EmptyState>
    </Card>
  );

  return (
    <Page
      title={name}
      parents={[{ label: 'Triggers', href: href(['triggers']) }]}
      badges={<TriggerState name={name} feed={feed} actions={actions} />}
      actions={
        query.isSuccess && (
          <Button needs="deployer" icon="trash" onPress={() => setDialog('delete')}>
            Delete
          </Button>
        )
      }
    >
      <FeedWarnings trigger={name} />
      <FailedWorkNotices names={actions} />
      <Loaded query={query} missing={missing}>
        {(trigger) => (
          <>
            {/* A list from before the feed was created must not report it as missing. */}
            {(feedAction ?? feed) && (
              <Loaded query={feed || feeds.isFetchedAfterMount ? feeds : { ...feeds, data: undefined }}>
                {() => <FeedCard trigger={name} action={feedAction} feed={feed} />}
              </Loaded>
            )}
            <Card
              title="Rules"
              flush
              actions={
                <Button needs="deployer" icon="plus" onPress={() => setDialog('rule')}>
                  Add rule
                </Button>
              }
            >
              <Table
                label="Rules"
                columns={RULE_COLUMNS}
                rows={rulesOf(trigger)}
                rowKey={(rule) => rule.name}
                rowHref={(rule) => links.rule(rule.name)}
                empty={
                  <EmptyState icon="rule" title="No rules">
                    Events are dropped until a rule connects this trigger to an action.
                  </EmptyState>
                }
              />
            </Card>
            <div className="columns">
              <FireCard trigger={name} />
              <RecentFires trigger={name} />
            </div>
            <Parameters kind="trigger" name={name} path={apiPath('triggers', name)} />
          </>
        )}
      </Loaded>
      {dialog === 'rule' && <NewRuleDialog trigger={name} onClose={close} />}
      {dialog === 'delete' && <DeleteTriggerDialog name={name} feedAction={feedAction} onClose={close} />}
    </Page>
  );
}

function rulesOf({ rules = {} }: Trigger): RuleRow[] {
  return Object.entries(rules).map(([path, rule]) => ({ ...rule, name: path.slice(path.lastIndexOf('/') + 1) }));
}
