import { useState } from 'react';

import { deletes } from '../../api/dependents';
import { apiPath, request } from '../../api/http';
import { ConfirmDialog, toast } from '../../components';
import { href, navigate } from '../../router';
import { invokeFeed } from './feeds';

interface Props {
  name: string;
  feedAction?: string;
  onClose: () => void;
}

/** Deletes the feed first, as `wsk` does. Unlike `wsk`, it asks before it goes on after the feed action has failed. */
export function DeleteTriggerDialog({ name, feedAction, onClose }: Props) {
  const [hasFeedFailed, setFeedFailed] = useState(false);

  async function remove() {
    if (feedAction && !hasFeedFailed) {
      await invokeFeed(feedAction, name, 'DELETE').catch((error: Error) => {
        setFeedFailed(true);
        throw new Error(`The feed was not deleted, so its source may go on sending events. ${error.message}`);
      });
    }
    await request('DELETE', apiPath('triggers', name));
    toast(`Deleted trigger ${name}`);
    navigate(href(['triggers']));
  }

  return (
    <ConfirmDialog
      check={deletes('trigger', name)}
      title={`Delete trigger ${name}?`}
      submitLabel={hasFeedFailed ? 'Delete anyway' : 'Delete trigger'}
      onSubmit={remove}
      onClose={onClose}
    >
      {feedAction && (
        <p>
          Its feed is deleted too, by <code>{feedAction}</code>.
        </p>
      )}
      <p>Its rules remain, but become inactive. This cannot be undone.</p>
    </ConfirmDialog>
  );
}
