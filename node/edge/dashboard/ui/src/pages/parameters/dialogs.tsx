import { useState } from 'react';

import { replaces } from '../../api/dependents';
import { jsonProblem } from '../../api/json';
import { refresh } from '../../api/queries';
import { ConfirmDialog, FormDialog, Segmented, Switch, TextField, toast } from '../../components';
import { RolloutHint } from '../apps/RolloutHint';
import { changeParameter, Conflict, type Parameter, type Target } from './api';

const FORMATS = [
  { value: 'text', label: 'Text' },
  { value: 'json', label: 'JSON' },
] as const;

export type Row = Parameter & { isInherited: boolean };

interface Props {
  target: Target;
  onClose: () => void;
}

/** After a conflict, submitting again replaces the other person's change, but not a later one. */
function useChange(target: Target, key: string, seen?: Parameter) {
  const [conflict, setConflict] = useState<{ key: string; theirs?: Parameter }>();
  const hasConflict = conflict?.key === key;
  async function change(to?: Parameter) {
    try {
      await changeParameter(target, key, hasConflict ? conflict.theirs : seen, to);
    } catch (error) {
      if (error instanceof Conflict) {
        setConflict({ key, theirs: error.theirs });
        refresh();
      }
      throw error;
    }
  }
  return { change, hasConflict };
}

function inputFor(parameter?: Parameter): { format: 'text' | 'json'; text: string } {
  if (!parameter || parameter.encryption !== undefined) return { format: 'text', text: '' };
  const value: unknown = JSON.parse(parameter.json);
  // A text area would drop carriage returns.
  const isText = typeof value === 'string' && !value.includes('\r');
  return isText ? { format: 'text', text: value } : { format: 'json', text: parameter.json };
}

/** Edits or overrides `row`. Without it, adds a parameter whose name is not among `taken`. */
export function EditParameter({ target, row, taken, onClose }: Props & { row?: Row; taken: string[] }) {
  const [initial] = useState(() => inputFor(row));
  const [name, setName] = useState('');
  const [format, setFormat] = useState(initial.format);
  const [text, setText] = useState(initial.text);
  const [init, setInit] = useState(row?.init ?? false);
  const key = row?.key ?? name.trim();
  const { change, hasConflict } = useChange(target, key, row?.isInherited ? undefined : row);

  async function save() {
    const isUntouched = row && text === initial.text && format === initial.format;
    const value = isUntouched ? row : { json: format === 'json' ? text : JSON.stringify(text) };
    await change({ ...value, key, init });
    toast(`Saved ${key}`);
  }
  function nameProblem() {
    if (!key) return 'Enter a name.';
    return taken.includes(key) ? 'This parameter exists. Edit it instead.' : undefined;
  }

  return (
    <FormDialog
      check={replaces(target.kind, target.name)}
      title={row ? `${row.isInherited ? 'Override' : 'Edit'} ${key}` : 'New parameter'}
      submitLabel={hasConflict ? 'Overwrite with mine' : 'Save'}
      onSubmit={save}
      onClose={onClose}
    >
      {!row && <TextField label="Name" value={name} onChange={setName} validate={nameProblem} autoFocus />}
      <TextField
        label="Value"
        description={row?.encryption !== undefined && 'The stored value is encrypted. Leave this empty to keep it.'}
        rows={5}
        value={text}
        onChange={setText}
        validate={format === 'json' ? jsonProblem : undefined}
        autoFocus={Boolean(row)}
      />
      <div className="row">
        <Segmented label="Format" options={FORMATS} value={format} onChange={setFormat} />
      </div>
      {target.kind !== 'trigger' && !target.app && (
        <Switch label="Environment variable, not an argument" value={init} onChange={setInit} />
      )}
      {target.app && (
        <p className="hint">
          It is an environment variable. <RolloutHint />
        </p>
      )}
    </FormDialog>
  );
}

export function DeleteParameter({ target, row, onClose }: Props & { row: Row }) {
  const { change, hasConflict } = useChange(target, row.key, row);
  return (
    <ConfirmDialog
      check={replaces(target.kind, target.name)}
      title={`Delete ${row.key}?`}
      submitLabel={hasConflict ? 'Delete anyway' : 'Delete parameter'}
      onSubmit={() => change().then(() => toast(`Deleted ${row.key}`))}
      onClose={onClose}
    >
      <p>
        The {target.app ? 'app' : target.kind} no longer has this value. {target.app && <RolloutHint />}
      </p>
    </ConfirmDialog>
  );
}
