import type { ReactNode } from 'react';

import { hasStatus } from '../../api/http';
import { EmptyState, LinkButton, Loaded } from '../../components';
import { describeLookup, isMap, pageOf, useLookup } from './lookup';

const TITLES = {
  activation: 'That is an activation',
  fire: 'That is a fired trigger',
  request: 'That is a request',
  map: 'That is a map',
  item: 'That is an item of a map',
};

/** Stands in for the rows of a search that matches no name, and treats its text as an ID. */
export function IdMatch({ id, clear }: { id: string; clear: ReactNode }) {
  const query = useLookup(id);
  if (query.error && hasStatus(query.error, 404)) {
    return (
      <EmptyState title="No activations match" action={clear}>
        {query.error.message}
      </EmptyState>
    );
  }
  return (
    <Loaded query={query}>
      {(found) => (
        <EmptyState
          icon={isMap(found) ? 'map' : 'activation'}
          title={TITLES[found.kind]}
          action={<LinkButton href={pageOf(found)}>Open it</LinkButton>}
        >
          {!isMap(found) && describeLookup(found)}
        </EmptyState>
      )}
    </Loaded>
  );
}
