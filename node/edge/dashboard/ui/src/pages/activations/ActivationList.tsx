import { useMemo, useState } from 'react';

import type { ActivationSummary } from '../../api/types';
import {
  Badge,
  Button,
  Card,
  Command,
  EmptyState,
  Loaded,
  SearchField,
  Select,
  Switch,
  Table,
  Timestamp,
  TIMESTAMP_WIDTHS,
  type Column,
} from '../../components';
import { formatDateTime, formatDuration, plural, shellWord } from '../../format';
import { links } from '../../links';
import { setQueryParams, useRoute } from '../../router';
import { ANY_TIME, PeriodFilter, usePeriod } from '../stats/period';
import { IdMatch } from './IdMatch';
import { appWorkOf, httpStatusOf, kindOf, nameOf, StatusBadge, STATUSES, timeAnnotation } from './record';
import { useActivationSearch, useDebounced, type Filters } from './search';

const NO_FILTERS: Filters = { name: '', q: '', status: '', httpStatus: '', cold: '', minDuration: '' };
const NOT_ALL_RECORDED =
  'The plots count every call, but not every call has a record: records expire, maps and apps store few besides ' +
  'failures, and the cluster can be set to store fewer.';
const HTTP_CLASSES = ['2xx', '3xx', '4xx', '5xx'];

interface Choice {
  filter: keyof Filters;
  label: string;
  /** The label of the option that turns the filter off. */
  any: string;
  values: string[];
  /** A link can carry a value that is not among `values`. */
  describe: (value: string) => string | undefined;
}

const CHOICES: Choice[] = [
  {
    filter: 'status',
    label: 'Status',
    any: 'Any status',
    values: ['failure', ...STATUSES.map(({ filter }) => filter)],
    describe: (value) => (value === 'failure' ? 'Any error' : STATUSES.find(({ filter }) => filter === value)?.label),
  },
  { filter: 'httpStatus', label: 'HTTP status', any: 'Any HTTP', values: HTTP_CLASSES, describe: (it) => `HTTP ${it}` },
  {
    filter: 'cold',
    label: 'Start',
    any: 'Cold or warm',
    values: ['true', 'false'],
    describe: (value) => ({ true: 'Cold starts', false: 'Warm starts' })[value],
  },
  {
    filter: 'minDuration',
    label: 'Duration',
    any: 'Any duration',
    values: ['100', '1000', '10000'],
    describe: (value) => (Number(value) ? `${formatDuration(Number(value))} or more` : undefined),
  },
];

function titleColumn(header: string, text: (record: ActivationSummary) => string): Column<ActivationSummary> {
  return { header, narrowWidth: 100, cell: (record) => <span title={text(record)}>{text(record)}</span> };
}

const NAME = titleColumn('Name', (record) => [nameOf(record), appWorkOf(record)].filter(Boolean).join(' · '));
// Earlier releases recorded a request's path only in its result.
const APP_WORK = titleColumn('Request or task', (record) => appWorkOf(record) ?? 'Request');
const COLUMNS: Column<ActivationSummary>[] = [
  { header: 'Status', width: 156, narrowWidth: 140, cell: (record) => <StatusBadge record={record} /> },
  { header: 'HTTP', width: 60, secondary: true, cell: httpStatusOf },
  { header: 'Started', ...TIMESTAMP_WIDTHS, cell: (record) => <Timestamp ms={record.start} /> },
  { header: 'Kind', width: 110, secondary: true, cell: (record) => <span className="muted">{kindOf(record)}</span> },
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
  const period = usePeriod();
  const isFiltered = period !== undefined || Object.values(chosen).some(Boolean);
  const [isLive, setLive] = useState(true);
  const { search, dropOlder } = useActivationSearch({ ...chosen, name: action ?? chosen.name }, period, isLive);
  const rows = useMemo(() => search.data?.pages.flatMap((page) => page.activations) ?? [], [search.data]);
  const searchedSince = search.data?.pages.at(-1)?.scannedSince;

  function onLiveChange(next: boolean) {
    if (next) dropOlder();
    setLive(next);
  }
  const clearFilters = () => setQueryParams({ ...NO_FILTERS, ...ANY_TIME });
  function loadOlder() {
    setLive(false);
    void search.fetchNextPage();
  }

  const id = useDebounced(chosen.q.trim());
  const clear = isFiltered && <Button onPress={clearFilters}>Clear filters</Button>;
  const empty = id ? (
    <IdMatch id={id} clear={clear} />
  ) : isFiltered || search.hasNextPage ? (
    <EmptyState title="No activations match" action={clear}>
      {NOT_ALL_RECORDED}
    </EmptyState>
  ) : (
    <EmptyState
      icon="activation"
      title="No activations are recorded"
      action={!isApp && <Command>{`whisp action invoke ${shellWord(action ?? 'NAME')} --result`}</Command>}
    >
      {NOT_ALL_RECORDED}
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
        {CHOICES.map(({ filter, label, any, values, describe }) => (
          <Select
            key={filter}
            label={label}
            hideLabel
            options={[...new Set(['', ...values, chosen[filter]])].map((value) => ({
              value,
              label: value ? (describe(value) ?? value) : any,
            }))}
            value={chosen[filter]}
            onChange={(value) => setQueryParams({ [filter]: value })}
          />
        ))}
        <PeriodFilter />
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
