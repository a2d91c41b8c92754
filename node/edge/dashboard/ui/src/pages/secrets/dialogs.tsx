import { useState } from 'react';

import { CREATES, deletes, replaces } from '../../api/dependents';
import { apiPath, hasStatus, request } from '../../api/http';
import { ConfirmDialog, FormDialog, Switch, TextField, toast, type Clearance } from '../../components';
import type { Secret } from './api';

/** Checked here too, so that a value that was pasted as the name never becomes part of a URL. */
function nameProblem(name: string): string | undefined {
  if (/^[A-Za-z_]\w{0,127}$/.test(name.trim())) return undefined;
  return 'Use 1 to 128 letters, digits and _, and do not start with a digit.';
}

/** Replaces the value of `existing`, or creates a secret. */
export function SetSecret({ existing, onClose }: { existing?: string; onClose: () => void }) {
  const [typed, setTyped] = useState('');
  const [value, setValue] = useState('');
  const [breaksApp, setBreaksApp] = useState(false);
  const [force, setForce] = useState(false);
  const name = existing ?? typed.trim();
  async function save() {
    const others = existing ? [] : await request<Secret[]>('GET', apiPath('secrets'));
    if (others.some((other) => other.name === name)) throw new Error(`${name} exists. Replace its value instead.`);
    await request('PUT', apiPath('secrets', name), { query: { force }, body: { value } }).catch((error: unknown) => {
      if (hasStatus(error, 409)) setBreaksApp(true);
      throw error;
    });
    toast(`Saved ${name}`);
  }
  const spaces = value === value.trim() ? '' : ' It begins or ends with a space or line break, which is kept.';
  return (
    <FormDialog
      check={existing ? replaces('secret', existing) : CREATES}
      title={existing ? `Replace ${existing}` : 'New secret'}
      submitLabel="Save secret"
      onSubmit={save}
      onClose={onClose}
    >
      {existing ? (
        <p>Every activation and request that starts from now on gets the new value.</p>
      ) : (
        <TextField
          label="Name"
          description="Also the name of its environment variable."
          placeholder="DB_PASSWORD"
          value={typed}
          onChange={setTyped}
          validate={nameProblem}
          autoFocus
        />
      )}
      <TextField
        label="Value"
        description={`Up to 16 KB, on one or more lines. It cannot be shown again.${spaces}`}
        rows={5}
        value={value}
        onChange={setValue}
        validate={(text) => (text ? undefined : 'Enter a value.')}
        autoFocus={Boolean(existing)}
      />
      {breaksApp && <Switch label="Force, even though an app does not start" value={force} onChange={setForce} />}
    </FormDialog>
  );
}

export function DeleteSecret({ name, onClose }: { name: string; onClose: () => void }) {
  const [isInUse, setInUse] = useState(false);
  const [force, setForce] = useState(false);
  async function remove({ acceptsLoss }: Clearance) {
    const query = { force: force || acceptsLoss };
    await request('DELETE', apiPath('secrets', name), { query }).catch((error: unknown) => {
      if (hasStatus(error, 409)) setInUse(true);
      throw error;
    });
    toast(`Deleted ${name}`);
  }
  return (
    <ConfirmDialog
      check={deletes('secret', name)}
      title={`Delete ${name}?`}
      submitLabel="Delete secret"
      onSubmit={remove}
      onClose={onClose}
    >
      <p>Its value cannot be restored.</p>
      {isInUse && <Switch label="Force, even though it is in use" value={force} onChange={setForce} />}
    </ConfirmDialog>
  );
}
