/** Cancels, reruns or deletes a map. */
import { useState } from 'react';

import { noCheck } from '../../api/dependents';
import { apiPath, request } from '../../api/http';
import { Button, ConfirmDialog, FormDialog, toast } from '../../components';
import { plural } from '../../format';
import { links } from '../../links';
import { navigate } from '../../router';
import { hasEnded, type MapStatus } from './map';

export function MapButtons({ map }: { map: MapStatus }) {
  const [dialog, setDialog] = useState<'cancel' | 'rerun' | 'delete'>();
  const path = apiPath('maps', map.id);
  const unsuccessful = map.failed + map.skipped;
  const close = () => setDialog(undefined);
  const cancel = () => request('POST', `${path}/cancel`);
  const rerun = () => request('POST', `${path}/rerun`, { body: { run: map.run + 1 } });

  async function remove() {
    await request('DELETE', path);
    toast('Deleted the map');
    navigate(links.maps());
  }

  return (
    <>
      {map.state === 'running' ? (
        <Button icon="close" needs="deployer" onPress={() => setDialog('cancel')}>
          Cancel map
        </Button>
      ) : (
        <Button icon="trash" needs="deployer" onPress={() => setDialog('delete')}>
          Delete
        </Button>
      )}
      {hasEnded(map) && (unsuccessful > 0 || map.thenFailed) && (
        <Button variant="primary" icon="refresh" needs="invoker" onPress={() => setDialog('rerun')}>
          Rerun
        </Button>
      )}
      {dialog === 'cancel' && (
        <ConfirmDialog
          check={noCheck('A rerun continues the map.')}
          title="Stop this map?"
          submitLabel="Stop map"
          onSubmit={cancel}
          onClose={close}
        >
          <p>The map keeps its results and skips the remaining inputs. A rerun continues with those.</p>
        </ConfirmDialog>
      )}
      {dialog === 'rerun' && (
        <FormDialog
          check={noCheck('It keeps the results that have succeeded.')}
          title={`Rerun ${unsuccessful > 0 ? plural(unsuccessful, 'input') : 'the reducer'}?`}
          submitLabel="Rerun"
          onSubmit={rerun}
          onClose={close}
        >
          <p>
            {unsuccessful > 0
              ? 'The failed and skipped inputs run on the current version of the action. The other results stay.'
              : 'The reducer runs again on the same results.'}
          </p>
        </FormDialog>
      )}
      {dialog === 'delete' && (
        <ConfirmDialog
          check={noCheck('The user chooses the very inputs and results that are deleted.')}
          title="Delete this map?"
          submitLabel="Delete"
          onSubmit={remove}
          onClose={close}
        >
          <p>Its inputs and results are deleted.</p>
        </ConfirmDialog>
      )}
    </>
  );
}
