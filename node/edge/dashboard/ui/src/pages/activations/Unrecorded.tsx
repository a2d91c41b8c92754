/** Stands in for a record that does not exist, and shows the logs if its activation is running. */
import { apiPath } from '../../api/http';
import { useApi } from '../../api/queries';
import { Card, EmptyState, LinkButton } from '../../components';
import { links } from '../../links';
import { useLiveLogs } from '../logs/api';
import { LiveLines } from '../logs/LogPanel';

export function Unrecorded({ id }: { id: string }) {
  const live = useLiveLogs({ activation: id }, true);
  const lines = live.data?.lines ?? [];
  // The cause of a map's calls is the map's ID.
  if (useApi(apiPath('maps', id)).isSuccess) {
    const open = <LinkButton href={links.map(id)}>Open map</LinkButton>;
    return (
      <Card>
        <EmptyState icon="map" title="This ID belongs to a map" action={open} />
      </Card>
    );
  }
  const empty = (
    <EmptyState icon="activation" title="There is no record with this ID">
      If the activation is still running, its logs appear here as it writes them, and its result when it ends. Otherwise
      its record has expired or was not stored.
    </EmptyState>
  );
  return (
    <Card title={lines.length > 0 ? 'Logs so far' : undefined} flush>
      <LiveLines live={live} showsNames={lines.some((line) => line.activationId !== id)} empty={empty} />
    </Card>
  );
}
