import { useState } from 'react';

import { deletes } from '../../api/dependents';
import { apiPath, hasStatus, request } from '../../api/http';
import { useApi } from '../../api/queries';
import {
  Badge,
  Button,
  Card,
  ConfirmDialog,
  EmptyState,
  Facts,
  LinkButton,
  Loaded,
  Notice,
  Page,
  Time,
  toast,
} from '../../components';
import { href, navigate } from '../../router';
import { FailedWorkNotices, useFailedWork } from '../attention/incidents';
import { EntityLink, usePageOf } from '../references';
import { RecentFires } from './fires';
import { ActionLink, RuleOrder, RuleSwitch } from './rules';
import { ActionFails, actionName } from './TriggerState';
import type { Rule } from './types';

export function RulePage({ name }: { name: string }) {
  const path = apiPath('rules', name);
  const query = useApi<Rule>(path);
  const [isDeleting, setDeleting] = useState(false);
  const missing = (
    <Card>
      <EmptyState icon="rule" title="No such rule" action={<LinkButton href={href(['rules'])}>All rules</LinkButton>}>
        It may have been deleted.
      </EmptyState>
    </Card>
  );

  async function remove() {
    await request('DELETE', path);
    toast(`Deleted rule ${name}`);
    navigate(href(['rules']));
  }

  return (
    <Page
      title={name}
      parents={[{ label: 'Rules', href: href(['rules']) }]}
      badges={query.isSuccess && <RuleState rule={query.data} />}
      actions={
        query.isSuccess && (
          <Button needs="deployer" icon="trash" onPress={() => setDeleting(true)}>
            Delete
          </Button>
        )
      }
    >
      <Loaded query={query} missing={missing}>
        {(rule) => <Details rule={rule} />}
      </Loaded>
      {isDeleting && (
        <ConfirmDialog
          check={deletes('rule', name)}
          title={`Delete rule ${name}?`}
          submitLabel="Delete rule"
          onSubmit={remove}
          onClose={() => setDeleting(false)}
        >
          <p>Its trigger and action remain.</p>
        </ConfirmDialog>
      )}
    </Page>
  );
}

function RuleState({ rule }: { rule: Rule }) {
  const isFailing = useFailedWork([actionName(rule.action)]).length > 0;
  const isActive = rule.status === 'active';
  if (isActive && isFailing) return <ActionFails />;
  return (
    <Badge tone={isActive ? 'success' : 'neutral'} dot>
      {isActive ? 'Active' : 'Inactive'}
    </Badge>
  );
}

function Details({ rule }: { rule: Rule }) {
  const trigger = rule.trigger.name;
  const action = actionName(rule.action);
  const isActionGone = usePageOf({ kind: 'action', name: action }) === null && !action.startsWith('/');
  const isOrphan = hasStatus(useApi(apiPath('triggers', trigger)).error, 404);
  return (
    <>
      {isOrphan && (
        <Notice tone="warning">The trigger {trigger} no longer exists. Create it again, then enable this rule.</Notice>
      )}
      {isActionGone && (
        <Notice tone="danger">The action {action} no longer exists. Create it again, or delete this rule.</Notice>
      )}
      <FailedWorkNotices names={[action]} />
      <Card title="Rule">
        <Facts
          items={[
            ['Trigger', <EntityLink key="trigger" kind="trigger" name={trigger} />],
            ['Action', <ActionLink key="action" action={rule.action} />],
            ['Order', <RuleOrder key="order" rule={rule} />],
            ['Active', <RuleSwitch key="status" name={rule.name} status={rule.status} />],
            ['Updated', <Time key="updated" ms={rule.updated} />],
          ]}
        />
      </Card>
      <RecentFires trigger={trigger} />
    </>
  );
}
