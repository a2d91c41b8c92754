import { useMemo, useState } from 'react';

import type { ActivationSummary } from '../../api/types';
import {
  Badge,
  Button,
  Card,
  Command,
  EmptyState,
  LinkButton,
  Loaded,
  SearchField,
  Select,
  Switch,
  Table,
  Timestamp,
  type Column,
} from '../../components';
import { formatDateTime, formatDuration, plural, shellWord } from '../../format';
import { links } from '../../links';
import { setQueryParams, useRoute } from '../../router';
import { RANGES } from '../overview/range';
import { appWorkOf, isActivationId, kindOf, nameOf, StatusBadge, STATUSES, timeAnnotation } from './record';
import { useActivationSearch, type Filters } from './search';

const NO_FILTERS: Filters = { name: '', q: '', status: '', cold: '', minDuration: '', range: '' };

const CHOICES: [filter: keyof Filters, label: string, options: Record<string, string>][] = [
  [
    'status',
    'Status',
    {
      '': 'Any status',
      failure: 'Any error',
      ...Object.fromEntries(STATUSES.map(({ filter, label }) => [filter, label])),
    },
  ],
  ['cold', 'Start', { '': 'Cold or warm', true: 'Cold starts', false: 'Warm starts' }],
  [
    'minDuration',
    'Duration',
    { '': 'Any duration', 100: '100 ms or more', 1000: '1 s or more', 10000: '10 s or more' },
  ],
  [
    'range',
    'Period',
    { '': 'Any time', ...Object.fromEntries(RANGES.map(({ value, label }) => [value, `Last ${label}`])) },
  ],
];

function titleColumn(header: string, text: (record: ActivationSummary) => string): Column<ActivationSummary> {
  return { header, narrowWidth: 100, cell: (record) => <span title={text(record)}>{text(record)}</span> };
}

const NAME = titleColumn('Name', (record) => [nameOf(record), appWorkOf(record)].filter(Boolean).join(' · '));
// Earlier releases recorded a request's path only in its result.
const APP_WORK = titleColumn('Request or task', (record) => appWorkOf(record) ?? 'Request');
const COLUMNS: Column<ActivationSummary>[] = [
  { header: 'Status', width: 156, narrowWidth: 140, cell: (record) => <StatusBadge record={record} /> },
  { header: 'Started', width: 190, narrowWidth: 94, cell: (record) => <Timestamp ms={record.start} /> },
  { header: 'Kind', width: 130, secondary: true, cell: (record) => <span className="muted">{kindOf(record)}</span> },
  {
    // IDs begin with a timestamp, so only their ends differ.
    header: 'ID',
    width: 110,
    secondary: true,
    cell: (record) => <span className="mono muted">…{record.activationId.slice(-8)}</span>,
  },
  {
    header: 'Duration',
    width: 140,
    align: 'end',
    secondary: true,
    cell: (record) => (
      <>
        {timeAnnotation(record, 'initTime') !== undefined && <Badge tone="info">cold</Badge>}{' '}
        {formatDuration(record.duration)}
      </>
    ),
  },
];

/** The live list with its filters. With `action`, it shows only that action's activations. */
export function ActivationList({ action, isApp }: { action?: string; isApp?: boolean }) {
  const { query } = useRoute();
  const chosen = Object.fromEntries(Object.keys(NO_FILTERS).map((name) => [name, query.get(name) ?? ''])) as Filters;
  const isFiltered = Object.values(chosen).some(Boolean);
  const [isLive, setLive] = useState(true);
  const { search, dropOlder } = useActivationSearch({ ...chosen, name: action ?? chosen.name }, isLive);
  const rows = useMemo(() => search.data?.pages.flatMap((page) => page.activations) ?? [], [search.data]);
  const searchedSince = search.data?.pages.at(-1)?.scannedSince;

  function onLiveChange(next: boolean) {
    if (next) dropOlder();
    setLive(next);
  }
  function loadOlder() {
    setLive(false);
    void search.fetchNextPage();
  }

  const id = chosen.q.trim();
  const empty = isActivationId(id) ? (
    <EmptyState
      icon="activation"
      title="That is an activation ID"
      action={<LinkButton href={links.activation(id)}>Open the activation</LinkButton>}
    />
  ) : isFiltered || search.hasNextPage ? (
    <EmptyState
      title="No activations match"
      action={isFiltered && <Button onPress={() => setQueryParams(NO_FILTERS)}>Clear filters</Button>}
    />
  ) : (
    <EmptyState
      icon="activation"
      title="No activations yet"
      action={!isApp && <Command>{`whisp action invoke ${shellWord(action ?? 'NAME')} --result`}</Command>}
    >
      They appear here as soon as they finish.
    </EmptyState>
  );
  return (
    <Card flush>
      <div className="toolbar">
        {!action && (
          <SearchField label="Search by name or ID" value={chosen.q} onChange={(q) => setQueryParams({ q })} />
        )}
        {chosen.name && (
          <Button
            icon="close"
            aria-label={`Remove the filter for ${chosen.name}`}
            onPress={() => setQueryParams({ name: '' })}
          >
            <span className="truncate">{chosen.name}</span>
          </Button>
        )}
        {CHOICES.map(([filter, label, options]) => (
          <Select
            key={filter}
            label={label}
            hideLabel
            options={optionList(options)}
            value={chosen[filter]}
            onChange={(value) => setQueryParams({ [filter]: value })}
          />
        ))}
        <span className="push">
          <Switch label="Live" value={isLive} onChange={onLiveChange} />
        </span>
      </div>
      <Loaded query={search}>
        {() => (
          <Table
            label="Activations"
            columns={[isApp ? APP_WORK : NAME, ...COLUMNS]}
            rows={rows}
            rowKey={(record) => record.activationId}
            rowHref={(record) => links.activation(record.activationId)}
            empty={empty}
          />
        )}
      </Loaded>
      {search.hasNextPage && (
        <div className="card-footer row between">
          <span>
            {plural(rows.length, 'activation')}
            {searchedSince != null && ` since ${formatDateTime(searchedSince)}`}
          </span>
          <Button onPress={loadOlder} isPending={search.isFetchingNextPage}>
            Load older
          </Button>
        </div>
      )}
    </Card>
  );
}

/** The empty value comes first. An object alone would order numeric keys before it. */
function optionList(options: Record<string, string>) {
  return Object.entries(options)
    .map(([value, label]) => ({ value, label }))
    .sort((a, b) => Number(b.value === '') - Number(a.value === ''));
}
