import type { ReactNode } from 'react';

import { Card, EmptyState, Loaded, Table, type Column } from '../../components';
import { formatBytes, formatDuration } from '../../format';
import { useStats, type Scope, type VersionFigures } from './api';
import { figureColumns, secondary } from './columns';
import { Coverage } from './Coverage';
import { Metrics } from './Metrics';
import { RangePicker, useRange } from './period';
import { Refusals } from './Refusals';

/** The figures of one function or app. `idleAction` is offered if it had no calls. */
export function Traffic({ scope, idleAction }: { scope: Scope; idleAction?: ReactNode }) {
  const query = useStats(scope);
  const range = useRange();
  const unit = scope.type === 'app' ? 'Requests' : 'Calls';
  const idle = `No ${unit.toLowerCase()} in the last ${range.label}`;
  return (
    <>
      <div className="row">
        <RangePicker />
      </div>
      <Coverage stats={query.data} />
      <Refusals stats={query.data} />
      <Loaded query={query}>
        {(stats) =>
          stats.total.activations === 0 ? (
            <Card>
              <EmptyState icon="activation" title={idle} action={idleAction} />
            </Card>
          ) : (
            <Metrics stats={stats} scope={scope}>
              <ByVersion unit={unit} versions={stats.versions ?? []} />
            </Metrics>
          )
        }
      </Loaded>
    </>
  );
}

function ByVersion({ unit, versions }: { unit: string; versions: VersionFigures[] }) {
  const { column, calls, errors, errorRate, p50, p99 } = figureColumns((row: VersionFigures) => row);
  const columns: Column<VersionFigures>[] = [
    { header: 'Version', narrowWidth: 64, cell: (row) => row.version },
    calls(unit),
    ...secondary(errors),
    errorRate,
    ...secondary(p50),
    p99,
    ...secondary(
      column('CPU time', (it) => it.cpu?.meanMs, formatDuration),
      column('Memory', (it) => it.memory?.peakBytes, formatBytes),
    ),
  ];
  const title = `${unit} by version`;
  return (
    <Card title={title} flush>
      <Table label={title} columns={columns} rows={versions} rowKey={(row) => row.version} />
    </Card>
  );
}
