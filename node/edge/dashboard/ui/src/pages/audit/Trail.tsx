import { useApi } from '../../api/queries';
import {
  Button,
  Card,
  EmptyState,
  IconButton,
  Loaded,
  Table,
  Timestamp,
  TIMESTAMP_WIDTHS,
  type Column,
} from '../../components';
import { plural } from '../../format';
import { useQueryParam, type Query } from '../../router';
import './audit.css';

/** Few enough that the table renders all rows, which differ in height. */
const PAGE_SIZE = 50;

interface Entry {
  id: number;
  time: number;
  /** `null` for an operator's change. */
  namespace: string | null;
  who: string;
  key: string | null;
  from: string;
  request: string;
  changes: string[];
}

/** Pages through an audit trail, newest first. The URL's `before` lists where each page so far began. */
export function Trail({ path, filter, showsNamespace }: { path: string; filter?: Query; showsNamespace?: boolean }) {
  const [before, setBefore] = useQueryParam('before');
  const cursors = before.split('.').filter(Boolean);
  // The extra entry tells whether there is another page.
  const query = useApi<Entry[]>(path, {
    query: { ...filter, limit: PAGE_SIZE + 1, before: cursors.at(-1) },
    keepPrevious: true,
  });
  const columns: Column<Entry>[] = [
    { header: 'Time', ...TIMESTAMP_WIDTHS, cell: ({ time }) => <Timestamp ms={time} /> },
    {
      header: 'Who',
      width: 300,
      narrowWidth: 115,
      cell: ({ who, key, from, namespace }) => (
        <div className="audit-text">
          {key ? `${key} (${who})` : who}
          <div className="hint">
            {showsNamespace && (namespace ? `in ${namespace}, ` : 'as operator, ')}from {from}
          </div>
        </div>
      ),
    },
    {
      header: 'Change',
      narrowWidth: 130,
      cell: ({ changes, request }) => (
        <div className="audit-text">
          {changes.join(', ')}
          <div className="hint mono">{request}</div>
        </div>
      ),
    },
  ];
  const empty = <EmptyState icon="history" title="No recorded changes" />;
  const turnTo = (next: (string | number | undefined)[]) => query.isPlaceholderData || setBefore(next.join('.'));
  return (
    <Loaded query={query}>
      {(entries) => {
        const rows = entries.slice(0, PAGE_SIZE);
        return (
          <Card flush>
            <div className="toolbar">
              <Button isDisabled={cursors.length === 0} onPress={() => turnTo(cursors.slice(0, -1))}>
                Newer
              </Button>
              <Button isDisabled={entries.length <= PAGE_SIZE} onPress={() => turnTo([...cursors, rows.at(-1)?.id])}>
                Older
              </Button>
              <span className="hint push" role="status">
                {!query.isPlaceholderData && `Page ${cursors.length + 1}, ${plural(rows.length, 'entry', 'entries')}`}
              </span>
              <IconButton icon="refresh" label="Reload" onPress={() => query.refetch()} isPending={query.isFetching} />
            </div>
            <Table label="Audit trail" columns={columns} rows={rows} rowKey={({ id }) => String(id)} empty={empty} />
          </Card>
        );
      }}
    </Loaded>
  );
}
