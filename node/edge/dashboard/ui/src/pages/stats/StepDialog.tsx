/** One step of a plot: whose calls it counts, and the ways to their records and logs. */
import { useQuery } from '@tanstack/react-query';

import { Card, InfoDialog, LinkButton, Loaded, Table, type Column } from '../../components';
import { formatPeriod, plural } from '../../format';
import { links } from '../../links';
import { entriesOf, errorsOf, OTHER, readStats, type Entry, type Figures, type Scope, type VersionFigures } from './api';
import { figureColumns, secondary } from './columns';
import { Coverage } from './Coverage';

const MAX_ROWS = 5;
/** A percentile can be a tenth above the duration that it stands for. */
const PERCENTILE_ERROR = 1.1;

const figures = figureColumns((row: Figures) => row);
const FIGURES = [figures.calls('Calls'), figures.errors, ...secondary(figures.p99)].map((it) => ({ ...it, width: 84 }));
const BY_NAME: Column<Entry>[] = [
  { header: 'Name', cell: (row) => row.name },
  ...FIGURES,
];
const BY_VERSION: Column<VersionFigures>[] = [{ header: 'Version', cell: (row) => row.version }, ...FIGURES];

export interface Step {
  since: number;
  step: number;
}

export function StepDialog({ since, step, scope, onClose }: Step & { scope: Scope; onClose: () => void }) {
  const filters = { name: scope.name, since, upto: since + step - 1 };
  const parameters = { ...scope, ...filters, step };
  const query = useQuery({ queryKey: ['step', parameters], queryFn: ({ signal }) => readStats(parameters, signal) });
  const total = query.data?.total;
  const minDuration = Math.floor((total?.duration?.p99 ?? 0) / PERCENTILE_ERROR);
  function callsOf(row: Entry) {
    const list = errorsOf(row) > 0 ? links.failedCalls : links.activations;
    return row.name === OTHER ? undefined : list({ ...filters, name: row.name });
  }
  return (
    <InfoDialog title={formatPeriod(since, since + step)} onClose={onClose}>
      <Coverage stats={query.data} />
      <Loaded query={query}>
        {(stats) => (
          <>
            <p className="muted">
              {plural(stats.total.activations, 'call')}, {plural(errorsOf(stats.total), 'error')}
            </p>
            {stats.total.activations > 0 && (
              <Card flush>
                {stats.versions ? (
                  <Table
                    label="Versions in this period"
                    columns={BY_VERSION}
                    rows={stats.versions}
                    rowKey={(row) => row.version}
                  />
                ) : (
                  <Table
                    label="Most errors and calls in this period"
                    columns={BY_NAME}
                    rows={entriesOf(stats).slice(0, MAX_ROWS)}
                    rowKey={(row) => `${row.type} ${row.name}`}
                    rowHref={callsOf}
                  />
                )}
              </Card>
            )}
          </>
        )}
      </Loaded>
      <div className="row">
        {total && errorsOf(total) > 0 && (
          <LinkButton variant="primary" href={links.failedCalls(filters)}>
            Failed calls
          </LinkButton>
        )}
        {minDuration > 0 && (
          <LinkButton href={links.activations({ ...filters, minDuration })}>Slowest calls</LinkButton>
        )}
        <LinkButton href={links.activations(filters)}>All calls</LinkButton>
        <LinkButton href={links.logs(filters)}>Logs</LinkButton>
      </div>
    </InfoDialog>
  );
}
