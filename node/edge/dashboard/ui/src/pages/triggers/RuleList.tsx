import { useState } from 'react';

import { matcher } from '../../api/entities';
import { apiPath } from '../../api/http';
import { useApi, useList } from '../../api/queries';
import { Button, Card, EmptyState, Loaded, Page, SearchField, Table, Time, type Column } from '../../components';
import { MISSING, plural } from '../../format';
import { links } from '../../links';
import { href, useQueryParam } from '../../router';
import { EntityLink } from '../references';
import { NewRuleDialog } from './NewRuleDialog';
import { ActionLink, RuleOrder, RuleSwitch } from './rules';
import type { Rule, RuleSummary } from './types';

const COLUMNS: Column<RuleSummary>[] = [
  { header: 'Name', cell: (rule) => rule.name, sortBy: (rule) => rule.name },
  {
    header: 'Trigger',
    cell: ({ trigger }) => <EntityLink kind="trigger" name={trigger.name} />,
    sortBy: (rule) => rule.trigger.name,
  },
  {
    header: 'Action',
    cell: (rule) => <ActionLink action={rule.action} />,
    sortBy: ({ action }) => `${action.path}/${action.name}`,
    secondary: true,
  },
  { header: 'Order', cell: (rule) => <RuleOrder rule={rule} />, width: 170, secondary: true },
  {
    header: 'Updated',
    cell: (rule) => <Time ms={rule.updated} />,
    sortBy: (rule) => rule.updated,
    width: 120,
    secondary: true,
  },
  { header: 'Active', cell: (rule) => <Status name={rule.name} />, width: 80 },
];

export function RuleList() {
  const rules = useList<RuleSummary>('rules');
  const [search, setSearch] = useQueryParam('q');
  const [isCreating, setCreating] = useState(false);
  const matches = matcher(search);

  return (
    <Page
      title="Rules"
      description="An active rule invokes its action each time its trigger fires."
      actions={
        <Button needs="deployer" variant="primary" icon="plus" onPress={() => setCreating(true)}>
          New rule
        </Button>
      }
    >
      <Loaded query={rules}>
        {(all) => {
          const rows = all.filter(({ name, trigger, action }) => matches(`${name} ${trigger.name} ${action.name}`));
          return (
            <Card flush>
              {all.length === 0 ? (
                <EmptyState icon="rule" title="No rules yet">
                  Create a <a href={href(['triggers'])}>trigger</a>, then a rule that connects it to an action.
                </EmptyState>
              ) : (
                <>
                  <div className="toolbar">
                    <SearchField label="Search rules" value={search} onChange={setSearch} />
                    <span className="hint push" role="status">
                      {plural(rows.length, 'rule')}
                    </span>
                  </div>
                  <Table
                    label="Rules"
                    columns={COLUMNS}
                    rows={rows}
                    rowKey={(rule) => rule.name}
                    rowHref={(rule) => links.rule(rule.name)}
                    empty={<EmptyState title="No rule matches">Search by name, trigger or action.</EmptyState>}
                  />
                </>
              )}
            </Card>
          );
        }}
      </Loaded>
      {isCreating && <NewRuleDialog onClose={() => setCreating(false)} />}
    </Page>
  );
}

/** Lists of rules lack the status, so each rendered row reads its own. */
function Status({ name }: { name: string }) {
  const { data, error } = useApi<Rule>(apiPath('rules', name));
  return data ? <RuleSwitch name={name} status={data.status} /> : <span title={error?.message}>{MISSING}</span>;
}
