/** Unsaved code. It lives outside the editor, so that it survives moving between tabs and pages. */
import { useNamespace } from '../../api/session';
import { Store, useStore } from '../../store';

export interface Draft {
  code: string;
  /** The code that the edit started from. */
  base: string;
}

const drafts = new Store<ReadonlyMap<string, Draft>>(new Map());

window.addEventListener('beforeunload', (event) => {
  if (drafts.get().size > 0) event.preventDefault();
});

type Update = (current: Draft | undefined) => Draft | undefined;

/** The draft of the action `name`, or of a new action if `name` is empty. One that equals its base is dropped. */
export function useDraft(name: string): [Draft | undefined, (update: Update) => void] {
  const key = `${useNamespace()}/${name}`;
  const change = (update: Update) => {
    const all = new Map(drafts.get());
    const next = update(all.get(key));
    if (next && next.code !== next.base) all.set(key, next);
    else all.delete(key);
    drafts.set(all);
  };
  return [useStore(drafts).get(key), change];
}
