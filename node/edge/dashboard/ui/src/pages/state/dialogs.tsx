import { useState } from 'react';
import { FileTrigger } from 'react-aria-components/FileTrigger';

import { noCheck } from '../../api/dependents';
import { hasStatus, request } from '../../api/http';
import { refresh } from '../../api/queries';
import { Button, ConfirmDialog, FormDialog, Select, TextField, toast } from '../../components';
import { formatBytes, formatDateTime } from '../../format';
import { links } from '../../links';
import { navigate } from '../../router';
import { keyPath, MAX_TTL_SECONDS, MAX_VALUE_BYTES, remainingTtl, type Entry } from './api';
import { editable } from './text';

const CONFLICT =
  'Nothing was saved: the key has changed, expired or been deleted since it was loaded. ' +
  'Copy your changes, cancel, and edit it again.';

function keyProblem(typed: string): string | undefined {
  const key = typed.trim();
  if (/^[\w.-]{1,1024}$/.test(key) && !/^\.\.?$/.test(key)) return undefined;
  return 'Use 1 to 1,024 letters, digits, -, _ or dots, but not just . or ..';
}

function secondsProblem(text: string): string | undefined {
  const isValid = /^\d+$/.test(text.trim()) && Number(text) >= 1 && Number(text) <= MAX_TTL_SECONDS;
  return isValid ? undefined : `Enter a whole number from 1 to ${MAX_TTL_SECONDS} (365 days).`;
}

interface SetKeyProps {
  /** The key as the user saw it. Without it, the dialog creates one. */
  existing?: { key: string; entry: Entry };
  onClose: () => void;
}

export function SetKey({ existing, onClose }: SetKeyProps) {
  const [editor] = useState(() => editable(existing?.entry.bytes ?? new Uint8Array()));
  const [typedKey, setTypedKey] = useState('');
  const [text, setText] = useState(editor?.text ?? '');
  const [file, setFile] = useState<File>();
  const expiresMs = existing?.entry.expiresMs;
  const [expiry, setExpiry] = useState<'keep' | 'never' | 'after'>(expiresMs ? 'keep' : 'never');
  const [seconds, setSeconds] = useState('3600');
  const key = existing?.key ?? typedKey.trim();

  async function save() {
    const value = file ?? new Blob([editor?.encode(text) ?? existing?.entry.bytes ?? '']);
    if (value.size > MAX_VALUE_BYTES) throw new Error(`The value is larger than ${formatBytes(MAX_VALUE_BYTES)}.`);
    const body = new Uint8Array(await value.arrayBuffer());
    const ttl = expiry === 'after' ? Number(seconds) : expiry === 'keep' ? remainingTtl(existing!.entry) : 'never';
    const headers: Record<string, string> = existing ? { 'If-Match': existing.entry.etag } : { 'If-None-Match': '*' };
    await request('PUT', keyPath(key), { query: { ttl }, headers, body }).catch((error: unknown) => {
      if (!hasStatus(error, 412)) throw error;
      refresh();
      throw new Error(existing ? CONFLICT : 'This key exists. Open it to edit its value.');
    });
    toast('Saved the key');
  }

  return (
    <FormDialog
      check={noCheck('Only code knows which keys it reads, and a changed value is refused.')}
      title={existing ? 'Edit key' : 'New key'}
      submitLabel="Save key"
      onSubmit={save}
      onClose={onClose}
    >
      {!existing && (
        <TextField
          label="Key"
          placeholder="user.42"
          value={typedKey}
          onChange={setTypedKey}
          validate={keyProblem}
          autoFocus
        />
      )}
      {editor && !file && (
        <TextField
          label="Value"
          description={editor.hint}
          rows={8}
          value={text}
          onChange={setText}
          autoFocus={Boolean(existing)}
        />
      )}
      <div className="row">
        <FileTrigger onSelect={(files) => files?.[0] && setFile(files[0])}>
          <Button>Use a file</Button>
        </FileTrigger>
        <span className="hint truncate" role="status">
          {file ? `${file.name} (${formatBytes(file.size)})` : !editor && 'The value cannot be edited as text.'}
        </span>
        {file && <Button onPress={() => setFile(undefined)}>Remove file</Button>}
      </div>
      <Select
        label="Expires"
        value={expiry}
        onChange={setExpiry}
        options={[
          ...(expiresMs ? [{ value: 'keep' as const, label: `As before: ${formatDateTime(expiresMs)}` }] : []),
          { value: 'never', label: 'Never' },
          { value: 'after', label: 'After a time' },
        ]}
      />
      {expiry === 'after' && (
        <TextField
          label="Seconds from now"
          inputMode="numeric"
          value={seconds}
          onChange={setSeconds}
          validate={secondsProblem}
        />
      )}
    </FormDialog>
  );
}

export function DeleteKey({ name, onClose }: { name: string; onClose: () => void }) {
  async function remove() {
    let outcome = 'Deleted the key';
    await request('DELETE', keyPath(name)).catch((error: unknown) => {
      if (!hasStatus(error, 404)) throw error;
      outcome = 'The key was already gone';
    });
    toast(outcome);
    navigate(links.state());
  }
  return (
    <ConfirmDialog
      check={noCheck('Only code knows which keys it reads.')}
      title="Delete this key?"
      submitLabel="Delete key"
      onSubmit={remove}
      onClose={onClose}
    >
      <p>Its value cannot be restored.</p>
    </ConfirmDialog>
  );
}
