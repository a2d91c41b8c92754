import { useState } from 'react';

import { CREATES, noCheck } from '../../api/dependents';
import { request } from '../../api/http';
import { useApi } from '../../api/queries';
import {
  Button,
  Card,
  ConfirmDialog,
  EmptyState,
  FormDialog,
  Loaded,
  Table,
  TextField,
  Time,
  toast,
  type Column,
} from '../../components';
import { formatBytes, formatCount, MISSING } from '../../format';
import { POLL_INTERVAL_MS } from './overview';

const PATH = '/_admin/v1/images';
/** Longer than the node's default limit for a download. */
const PULL_TIMEOUT_MS = 15 * 60_000;
/** `sha256:` and twelve digits. */
const SHORT_DIGEST = 19;

interface CachedImage {
  reference: string;
  digest: string;
  bytes: number;
  containers: number;
  pulled_ms: number;
}

interface Report {
  enabled: boolean;
  capacity_bytes: number;
  used_bytes: number;
  kinds: Record<string, string>;
  images: CachedImage[];
  pulling: string[];
}

interface Row {
  reference: string;
  kinds: string[];
  cached: CachedImage | undefined;
  isPulling: boolean;
}

/** The image cache of the node that serves the dashboard, which is called `node`. */
export function Images({ node }: { node: string }) {
  const query = useApi<Report>(PATH, { refetchInterval: POLL_INTERVAL_MS });
  return (
    <Loaded query={query}>
      {(report) =>
        report.enabled ? (
          <Cache node={node} report={report} />
        ) : (
          <Card flush>
            <EmptyState icon="package" title={`${node} does not pull images`}>
              To run OCI images on the process backend, set <code>enabled = true</code> in <code>[images]</code>.
            </EmptyState>
          </Card>
        )
      }
    </Loaded>
  );
}

function Cache({ node, report }: { node: string; report: Report }) {
  /** The text in the pull dialog, while that is open. */
  const [pulling, setPulling] = useState<string>();
  const [removing, setRemoving] = useState<string>();
  const operation: Column<Row> = {
    header: 'Operation',
    hideHeader: true,
    align: 'end',
    width: 110,
    cell: ({ reference, cached, isPulling }) =>
      cached ? (
        <Button aria-label={`Remove ${reference}`} onPress={() => setRemoving(reference)}>
          Remove
        </Button>
      ) : (
        <Button aria-label={`Pull ${reference}`} isDisabled={isPulling} onPress={() => setPulling(reference)}>
          Pull
        </Button>
      ),
  };
  return (
    <Card flush title={`Images on ${node}`} actions={<Button onPress={() => setPulling('')}>Pull image</Button>}>
      <Table
        label="Images"
        columns={[...COLUMNS, operation]}
        rows={rowsOf(report)}
        rowKey={(row) => row.reference}
        empty={
          <EmptyState icon="package" title="No image is cached">
            The node pulls an image when an action first needs it.
          </EmptyState>
        }
      />
      <div className="card-footer">
        {formatBytes(report.used_bytes)} of {formatBytes(report.capacity_bytes)} used. Each node has its own cache.
      </div>
      {pulling !== undefined && (
        <FormDialog
          check={CREATES}
          title="Pull an image"
          submitLabel="Pull"
          onClose={() => setPulling(undefined)}
          onSubmit={async () => {
            const options = { body: { image: pulling.trim() }, timeoutMs: PULL_TIMEOUT_MS };
            const image = await request<CachedImage>('POST', `${PATH}/pull`, options);
            toast(`${image.reference} is cached`);
          }}
        >
          <TextField label="Image" value={pulling} onChange={setPulling} isRequired autoFocus />
        </FormDialog>
      )}
      {removing !== undefined && (
        <ConfirmDialog
          check={noCheck('It only clears a cache.')}
          title="Remove this image?"
          submitLabel="Remove image"
          onClose={() => setRemoving(undefined)}
          onSubmit={async () => {
            await request('POST', `${PATH}/remove`, { body: { image: removing } });
            toast(`Removed ${removing}`);
          }}
        >
          <p>
            The next container of <code>{removing}</code> pulls it again. Running containers keep their files.
          </p>
        </ConfirmDialog>
      )}
    </Card>
  );
}

const COLUMNS: Column<Row>[] = [
  {
    header: 'Image',
    cell: (row) => <span title={row.reference}>{row.reference}</span>,
    sortBy: (row) => row.reference,
  },
  { header: 'Kinds', cell: (row) => row.kinds.join(', ') || MISSING, width: 120, secondary: true },
  {
    header: 'Digest',
    cell: ({ cached }) =>
      cached ? <code title={cached.digest}>{cached.digest.slice(0, SHORT_DIGEST)}</code> : MISSING,
    width: 190,
    secondary: true,
  },
  {
    header: 'Size',
    cell: ({ cached }) => formatBytes(cached?.bytes),
    sortBy: ({ cached }) => cached?.bytes ?? 0,
    align: 'end',
    width: 100,
  },
  {
    header: 'Containers',
    secondary: true,
    cell: ({ cached }) => formatCount(cached?.containers),
    align: 'end',
    width: 110,
  },
  {
    header: 'Pulled',
    secondary: true,
    cell: ({ cached, isPulling }) => (cached ? <Time ms={cached.pulled_ms} /> : isPulling ? 'In progress' : 'Not yet'),
    width: 130,
  },
];

/** The cached images, then those that are being pulled or that a kind will need. */
function rowsOf({ images, pulling, kinds }: Report): Row[] {
  const references = new Set([...images.map((image) => image.reference), ...pulling, ...Object.values(kinds)]);
  return [...references].map((reference) => ({
    reference,
    kinds: Object.keys(kinds).filter((kind) => kinds[kind] === reference),
    cached: images.find((image) => image.reference === reference),
    isPulling: pulling.includes(reference),
  }));
}
