/** Stands in for a record that does not exist. It shows the state of the job, and its logs if it is running. */
import { Card, EmptyState, LinkButton } from '../../components';
import { useLiveLogs } from '../logs/api';
import { LiveLines } from '../logs/LogPanel';
import { JobNotice } from './JobNotice';
import { describeLookup, isMap, isUnfinished, pageOf, useLookup } from './lookup';

export function Unrecorded({ id }: { id: string }) {
  const live = useLiveLogs({ activation: id }, true);
  const lines = live.data?.lines ?? [];
  const found = useLookup(id).data;
  // The cause of a map's calls is the map's ID.
  if (found && isMap(found)) {
    const open = <LinkButton href={pageOf(found)}>Open map</LinkButton>;
    return (
      <Card>
        <EmptyState icon="map" title={describeLookup(found)} action={open} />
      </Card>
    );
  }
  const empty =
    found && isUnfinished(found) ? (
      <EmptyState icon="activation" title="It has written no logs yet">
        They appear here as it writes them, and its result when it ends.
      </EmptyState>
    ) : (
      <EmptyState icon="activation" title="There is no record with this ID">
        The record has expired or was not stored. If the activation has just ended, it appears here in a moment.
      </EmptyState>
    );
  return (
    <>
      <JobNotice id={id} />
      <Card title={lines.length > 0 ? 'Logs so far' : undefined} flush>
        <LiveLines live={live} showsNames={lines.some((line) => line.activationId !== id)} empty={empty} />
      </Card>
    </>
  );
}
