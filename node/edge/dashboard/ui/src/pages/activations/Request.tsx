/** What a record says about the HTTP request that it served. */
import { annotation, textAnnotation } from '../../api/entities';
import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import type { Activation } from '../../api/types';
import { Card, Copyable, Facts, Loaded } from '../../components';
import type { LogLine } from '../logs/api';
import { LineList } from '../logs/LineList';
import { Warnings } from '../logs/LogPanel';
import { nameOf, requestOf } from './record';

/** An app's lines are read from its pipes a moment after it wrote them, and clocks differ. */
const LINES_BEFORE_MS = 50;
const LINES_AFTER_MS = 250;
const MAX_LINES = 200;

export function RequestFacts({ record }: { record: Activation }) {
  const webRequest = annotation(record, 'webRequest') as { method: string; path: string } | undefined;
  const request = requestOf(record) ?? webRequest;
  const id = textAnnotation(record, 'requestId');
  if (!request) return null;
  return (
    <Card title="Request">
      <Facts
        items={[
          ['Method', request.method],
          ['Path', <code key="path">{request.path || '/'}</code>],
          ['Request ID', id && <Copyable text={id} label="Copy request ID" />],
          ['Node', textAnnotation(record, 'node')],
        ]}
      />
    </Card>
  );
}

/** What the servers of the request's version wrote on its node while it ran. */
export function AppOutput({ record }: { record: Activation }) {
  const period = { since: record.start - LINES_BEFORE_MS, upto: (record.end ?? record.start) + LINES_AFTER_MS };
  const query = useApi<{ lines: LogLine[]; warnings: string[]; next: string | null }>(apiPath('logsearch'), {
    query: { name: nameOf(record), source: 'apps', process: 'web', ...period, limit: MAX_LINES },
  });
  const node = textAnnotation(record, 'node');
  const isOfRequest = (line: LogLine) =>
    (!node || line.node === node) && (!line.version || line.version === record.version);
  return (
    <Card title="Output of the app meanwhile" flush>
      <Loaded query={query}>
        {({ lines, warnings, next }) => {
          const shown = lines.filter(isOfRequest).reverse();
          return (
            <>
              <Warnings warnings={warnings} />
              {shown.length > 0 && <LineList lines={shown} showsNames={false} />}
              <p className="card-note">
                {shown.length > 0 ? 'Some lines can belong to other requests.' : 'No lines are kept for this period.'}
                {next && ` Only the last ${MAX_LINES} were read.`}
              </p>
            </>
          );
        }}
      </Loaded>
    </Card>
  );
}
