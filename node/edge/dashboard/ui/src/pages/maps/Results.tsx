/** One page of a map's results. Its position is in the URL, so the browser's Back button returns to the previous page. */
import { keepPreviousData, useQuery } from '@tanstack/react-query';

import { apiPath, request } from '../../api/http';
import { useRefusal } from '../../api/role';
import { Card, Command, EmptyState, LinkButton, Loaded, Notice, Segmented, Table, type Column } from '../../components';
import { links } from '../../links';
import { setQueryParams, useQueryParam } from '../../router';
import { hasEnded, POLL_MS, ResultBadge, type MapResult, type MapResults, type MapStatus } from './map';

const PAGE_SIZE = 20;
const MAX_CELL_CHARACTERS = 300;
const FILTERS = [
  { value: 'all', label: 'All' },
  { value: 'failed', label: 'Unsuccessful' },
];
const COLUMNS: Column<MapResult>[] = [
  { header: 'Index', cell: ({ index }) => String(index), width: 100, narrowWidth: 84 },
  { header: 'Status', cell: ({ status }) => <ResultBadge status={status} />, width: 170, secondary: true },
  { header: 'Result', cell: ({ result }) => <code>{JSON.stringify(result).slice(0, MAX_CELL_CHARACTERS)}</code> },
];

export function Results({ map }: { map: MapStatus }) {
  const [show] = useQueryParam('show', 'all');
  const [from] = useQueryParam('from', '0');
  const refusal = useRefusal('invoker');
  const path = apiPath('maps', map.id, 'results');
  const query = { from, limit: PAGE_SIZE, failed: String(show === 'failed') };
  const page = useQuery({
    // The end of a run and the start of the next each change the results.
    queryKey: [path, query, map.run, map.state],
    queryFn: ({ signal }) => request<MapResults>('GET', path, { query, signal }),
    refetchInterval: ({ state }) => (hasEnded(map) || state.data?.results.length === PAGE_SIZE ? false : POLL_MS),
    placeholderData: keepPreviousData,
    enabled: !refusal,
  });
  if (refusal) return <Notice>The results are hidden. {refusal}</Notice>;

  const next = page.data?.next ?? map.total;
  const hasMore = next > Number(from) && next < map.total - map.pending;
  const filter = (value: string) => setQueryParams({ show: value, from: undefined });
  const empty = (
    <EmptyState title="No results here">
      {!hasEnded(map) && 'A result appears once all inputs before it have finished.'}
    </EmptyState>
  );
  return (
    <>
      <Card title="Results" flush>
        <div className="toolbar">
          <Segmented label="Show" options={FILTERS} value={show} onChange={filter} />
          <div className="row push">
            {from !== '0' && <LinkButton href={links.map(map.id, { show })}>First</LinkButton>}
            {hasMore && <LinkButton href={links.map(map.id, { show, from: next })}>Next</LinkButton>}
          </div>
        </div>
        <Loaded query={page}>
          {({ results }) => (
            <Table
              label="Results"
              columns={COLUMNS}
              rows={results}
              rowKey={({ index }) => String(index)}
              rowHref={({ index }) => links.mapResult(map.id, index)}
              empty={empty}
            />
          )}
        </Loaded>
      </Card>
      <Command>{`whisp map results ${map.id} --follow > results.jsonl`}</Command>
    </>
  );
}
