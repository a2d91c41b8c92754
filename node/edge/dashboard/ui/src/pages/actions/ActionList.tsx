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
import { formatCount, plural } from '../../format';
import { links } from '../../links';
import { setQueryParams, useQueryParam } from '../../router';
import { useStats, type ActivationStats, type Entry } from '../stats/api';
import { figureColumns, secondary } from '../stats/columns';
import { Coverage } from '../stats/Coverage';
import { RangePicker } from '../stats/period';
import { callTypeOf, isApp, isWeb, kindOf, Traits } from './traits';

function columnsWith(stats?: ActivationStats, requests?: ActivationStats): Column<ActionSummary>[] {
  const byName = (entries?: Entry[]) => new Map(entries?.map((entry) => [entry.name, entry]));
  const [functions, sequences, apps] = [byName(stats?.actions), byName(stats?.sequences), byName(requests?.actions)];
  const { calls, errorRate, p50, p99 } = figureColumns((action: ActionSummary) => {
    const isFlow = kindOf(action) === 'sequence' || callTypeOf(action) === 'composition';
    const entries = isApp(action) ? apps : isFlow ? sequences : functions;
    return entries.get(relativeName(action));
  });
  return [
    { header: 'Name', cell: relativeName, sortBy: relativeName },
    { header: 'Kind', width: 180, secondary: true, cell: (action) => <Traits action={action} />, sortBy: kindOf },
    calls('Calls'),
    errorRate,
    ...secondary(p50),
    p99,
    {
      header: 'Updated',
      width: 120,
      align: 'end',
      secondary: true,
      cell: ({ updated }) => <Time ms={updated} />,
      sortBy: ({ updated }) => updated,
    },
  ];
}

export function ActionList() {
  const list = useList<ActionSummary>('actions');
  const stats = useStats();
  const requests = useStats({ type: 'app' }, { enabled: list.data?.some(isApp) ?? false });
  const statsError = stats.error ?? requests.error;
  const columns = useMemo(() => columnsWith(stats.data, requests.data), [stats.data, requests.data]);
  const [range] = useQueryParam('range');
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
      {statsError && !list.error && (
        <Notice tone="warning">Calls, errors and latency could not be loaded. {statsError.message}</Notice>
      )}
      <Coverage stats={stats.data} />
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
                  <RangePicker />
                  <span className="hint push" role="status">
                    {rows.length < length && `${formatCount(rows.length)} of `}
                    {plural(length, 'action')}
                  </span>
                  <IconButton icon="refresh" label="Reload" onPress={refresh} isPending={list.isFetching} />
                </div>
                <Table
                  label="Actions"
                  columns={columns}
                  rows={rows}
                  rowKey={relativeName}
                  rowHref={(action) => (isApp(action) ? links.app : links.action)(relativeName(action), { range })}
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
