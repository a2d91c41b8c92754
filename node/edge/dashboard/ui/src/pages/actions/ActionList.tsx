import { useDeferredValue, useMemo } from 'react';

import { matcher, relativeName } from '../../api/entities';
import { MAX_LISTED, refresh, useList } from '../../api/queries';
import type { ActionSummary } from '../../api/types';
import {
  Button,
  Card,
  Command,
  EmptyState,
  IconButton,
  LinkButton,
  Loaded,
  Loading,
  Notice,
  Page,
  SearchField,
  Select,
  Table,
  Time,
  type Column,
} from '../../components';
import { formatCount, formatDuration, plural } from '../../format';
import { links } from '../../links';
import { setQueryParams, useQueryParam } from '../../router';
import { isWeb, kindOf, Traits } from './traits';

const COLUMNS: Column<ActionSummary>[] = [
  { header: 'Name', cell: relativeName, sortBy: relativeName },
  { header: 'Kind', width: 180, cell: (action) => <Traits action={action} />, sortBy: kindOf },
  {
    header: 'Memory',
    width: 110,
    align: 'end',
    secondary: true,
    cell: ({ limits }) => `${limits.memory} MB`,
    sortBy: ({ limits }) => limits.memory,
  },
  {
    header: 'Timeout',
    width: 110,
    align: 'end',
    secondary: true,
    cell: ({ limits }) => formatDuration(limits.timeout),
    sortBy: ({ limits }) => limits.timeout,
  },
  { header: 'Version', width: 100, align: 'end', secondary: true, cell: ({ version }) => version },
  {
    header: 'Updated',
    width: 130,
    align: 'end',
    secondary: true,
    cell: ({ updated }) => <Time ms={updated} />,
    sortBy: ({ updated }) => updated,
  },
];

export function ActionList() {
  const list = useList<ActionSummary>('actions');
  const [search, setSearch] = useQueryParam('q');
  const [kind, setKind] = useQueryParam('kind');
  // Typing stays responsive while a long list is filtered.
  const deferredSearch = useDeferredValue(search);
  const all = list.data;
  const rows = useMemo(() => {
    const matches = matcher(deferredSearch);
    const hasKind = (action: ActionSummary) => !kind || (kind === 'web' ? isWeb(action) : kindOf(action) === kind);
    return all?.filter((action) => hasKind(action) && matches(relativeName(action))) ?? [];
  }, [all, deferredSearch, kind]);
  const kinds = useMemo(
    () => [
      { value: '', label: 'Any kind' },
      { value: 'web', label: 'Web actions' },
      ...[...new Set(all?.map(kindOf))].sort().map((value) => ({ value, label: value })),
    ],
    [all],
  );

  const create = (
    <LinkButton needs="deployer" variant="primary" icon="plus" href={links.newAction()}>
      New action
    </LinkButton>
  );
  const noMatch = list.isFetching ? (
    <Loading />
  ) : (
    <EmptyState
      title="No actions match"
      action={<Button onPress={() => setQueryParams({ q: '', kind: '' })}>Clear filters</Button>}
    />
  );
  return (
    <Page title="Actions" description="Functions that run on demand." actions={create}>
      {all && all.length >= MAX_LISTED && (
        <Notice>Only the {formatCount(MAX_LISTED)} most recently updated actions are listed.</Notice>
      )}
      <Card flush>
        <Loaded query={list}>
          {({ length }) =>
            length === 0 ? (
              <EmptyState
                icon="action"
                title="No actions yet"
                action={<Command>whisp action create hello hello.js</Command>}
              >
                Choose New action to write one here, or create one from a file.
              </EmptyState>
            ) : (
              <>
                <div className="toolbar">
                  <SearchField label="Search actions" value={search} onChange={setSearch} />
                  <Select label="Kind" hideLabel options={kinds} value={kind} onChange={setKind} />
                  <span className="hint push" role="status">
                    {rows.length < length && `${formatCount(rows.length)} of `}
                    {plural(length, 'action')}
                  </span>
                  <IconButton icon="refresh" label="Reload" onPress={refresh} isPending={list.isFetching} />
                </div>
                <Table
                  label="Actions"
                  columns={COLUMNS}
                  rows={rows}
                  rowKey={relativeName}
                  rowHref={(action) => links.action(relativeName(action))}
                  empty={noMatch}
                />
              </>
            )
          }
        </Loaded>
      </Card>
    </Page>
  );
}
