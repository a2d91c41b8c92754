import { useState } from 'react';

import { hasStatus } from '../../api/http';
import { refresh, useApi } from '../../api/queries';
import {
  Button,
  Card,
  Command,
  EmptyState,
  ErrorState,
  IconButton,
  Loaded,
  Page,
  SearchField,
  Table,
  type Column,
} from '../../components';
import { plural } from '../../format';
import { links } from '../../links';
import { setQueryParams, useQueryParam } from '../../router';
import { CONTAINER, useSize } from './api';
import { SetKey } from './dialogs';
import { SizeStats } from './SizeStats';

/** It may be empty although more pages follow. */
interface KeyPage {
  keys: string[];
  /** 0 after the last page. */
  cursor: string | 0;
}

const COLUMNS: Column<string>[] = [{ header: 'Key', cell: (key) => <code title={key}>{key}</code> }];

export function KeyList() {
  const size = useSize();
  const [isCreating, setCreating] = useState(false);
  const create = (
    <Button needs="deployer" variant="primary" icon="plus" isDisabled={!size.data} onPress={() => setCreating(true)}>
      New key
    </Button>
  );
  return (
    <Page title="State" description="The key-value store of this namespace's actions and apps." actions={create}>
      <Loaded query={size}>
        {(loaded) => (
          <>
            <SizeStats size={loaded} />
            <Keys />
          </>
        )}
      </Loaded>
      {isCreating && <SetKey onClose={() => setCreating(false)} />}
    </Page>
  );
}

/** The URL's `after` lists where each page so far began. */
function Keys() {
  const [prefix] = useQueryParam('prefix');
  const [after, setAfter] = useQueryParam('after');
  const cursors = after.split(',').filter(Boolean);
  const isValid = /^[\w.*-]*$/.test(prefix.trim());
  const query = useApi<KeyPage>(`${CONTAINER}/data`, {
    query: { match: `${prefix.trim()}*`, cursor: cursors.at(-1) },
    enabled: isValid,
    keepPrevious: true,
  });
  if (hasStatus(query.error, 403)) return <ErrorState error={query.error} />;

  const current = isValid && !query.isPlaceholderData ? query.data : undefined;
  const empty = query.data?.cursor ? (
    <EmptyState title="No matching keys so far">Go to the next page to search on.</EmptyState>
  ) : prefix || after ? (
    <EmptyState title={after ? 'No more keys' : 'No keys begin with this'} />
  ) : (
    <EmptyState icon="state" title="No keys yet" action={<Command>whisp state put greeting hello</Command>}>
      Create one here, from a function or from your terminal.
    </EmptyState>
  );
  return (
    <Card flush>
      <div className="toolbar">
        <SearchField
          label="Key prefix"
          value={prefix}
          onChange={(typed) => setQueryParams({ prefix: typed, after: undefined })}
        />
        <Button isDisabled={cursors.length === 0} onPress={() => setAfter(cursors.slice(0, -1).join())}>
          Previous
        </Button>
        <Button isDisabled={!current?.cursor} onPress={() => setAfter([...cursors, current?.cursor].join())}>
          Next
        </Button>
        <span className="hint push" role="status">
          {current && `Page ${cursors.length + 1}, ${plural(current.keys.length, 'key')}`}
        </span>
        <IconButton icon="refresh" label="Reload" onPress={refresh} isPending={query.isFetching} />
      </div>
      {isValid ? (
        <Loaded query={query}>
          {({ keys }) => (
            <Table
              // Each page starts at its top.
              key={keys[0]}
              label="State keys"
              columns={COLUMNS}
              rows={keys}
              rowKey={(key) => key}
              rowHref={links.state}
              empty={empty}
            />
          )}
        </Loaded>
      ) : (
        <EmptyState title="No keys begin with this">Keys have only letters, digits, -, _ and dots.</EmptyState>
      )}
    </Card>
  );
}
