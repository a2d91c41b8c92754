import { useState } from 'react';

import { CREATES } from '../../api/dependents';
import { apiPath, request } from '../../api/http';
import { ROLES, type Role } from '../../api/role';
import { FormDialog, Select, TextField } from '../../components';

const DAY_MS = 86_400_000;
const MAX_DAYS = 3650;
const OPTIONS = ROLES.map((value) => ({ value, label: value }));
const RIGHTS: Record<Role, string> = {
  viewer: 'Reads code, logs and records, but no parameter values or results.',
  invoker: 'Reads what a viewer does, invokes actions, fires triggers and reads results.',
  deployer: 'Changes everything except keys, and can read any secret by deploying code.',
  owner: 'May do everything, including creating and revoking keys.',
};

export interface CreatedKey {
  name: string;
  key: string;
  warnings?: string[];
}

function daysProblem(text: string): string | undefined {
  const isValid = /^([1-9]\d*)?$/.test(text.trim()) && Number(text) <= MAX_DAYS;
  return isValid ? undefined : `Enter a whole number from 1 to ${MAX_DAYS}, or nothing.`;
}

export function NewKey({ onCreated, onClose }: { onCreated: (key: CreatedKey) => void; onClose: () => void }) {
  const [name, setName] = useState('');
  const [role, setRole] = useState<Role>('viewer');
  const [days, setDays] = useState('');
  async function create() {
    const body = { name: name.trim(), role, expiresInMs: days.trim() ? Number(days) * DAY_MS : undefined };
    onCreated(await request('POST', apiPath('keys'), { body }));
  }
  return (
    <FormDialog check={CREATES} title="New key" submitLabel="Create key" onSubmit={create} onClose={onClose}>
      <TextField
        label="Name"
        description="The person or program that will use it. The audit trail shows this name."
        value={name}
        onChange={setName}
        autoFocus
      />
      <div className="field">
        <Select label="Role" options={OPTIONS} value={role} onChange={setRole} />
        <p className="hint" role="status">
          {RIGHTS[role]}
        </p>
      </div>
      <TextField
        label="Days until it expires"
        placeholder="Never"
        inputMode="numeric"
        value={days}
        onChange={setDays}
        validate={daysProblem}
      />
    </FormDialog>
  );
}
