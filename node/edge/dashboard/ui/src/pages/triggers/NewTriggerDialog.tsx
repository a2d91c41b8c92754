import { useState } from 'react';

import { CREATES } from '../../api/dependents';
import { nameProblem } from '../../api/entities';
import { apiPath, hasStatus, request } from '../../api/http';
import { parseJson } from '../../api/json';
import { FormDialog, JsonField, Select, TextField, toast } from '../../components';
import { links } from '../../links';
import { navigate } from '../../router';
import { createTriggerWithFeed } from './feeds';
import { ActionField } from './NameField';
import { SOURCES, type SourceField } from './sources';

const NO_FEED = 'none';
const OTHER_FEED = 'other';
const OPTIONS = [
  { value: NO_FEED, label: 'None: fired through the API' },
  ...SOURCES.map(({ action, label }) => ({ value: action, label })),
  { value: OTHER_FEED, label: 'Another feed action' },
];

export function NewTriggerDialog({ onClose }: { onClose: () => void }) {
  const [name, setName] = useState('');
  const [choice, setChoice] = useState(NO_FEED);
  const [otherFeed, setOtherFeed] = useState('');
  const [values, setValues] = useState<Record<string, string>>({});
  const [json, setJson] = useState('');
  const source = SOURCES.find(({ action }) => action === choice);
  const fields = source?.fields ?? [];

  function choose(next: string) {
    setChoice(next);
    // Sources share parameter names, and one server's password must not be sent to another.
    setValues({});
  }

  async function create() {
    const parameters = { ...(parseJson(json.trim() || '{}') as object), ...parametersOf(fields, values) };
    try {
      if (choice === NO_FEED) {
        const body = { parameters: Object.entries(parameters).map(([key, value]) => ({ key, value })) };
        await request('PUT', apiPath('triggers', name), { body });
      } else {
        await createTriggerWithFeed(name, source?.action ?? otherFeed.trim(), parameters);
      }
    } catch (error) {
      throw hasStatus(error, 409) ? new Error(`The name ${name} is taken. Choose another.`) : error;
    }
    toast(`Created trigger ${name}`);
    navigate(links.trigger(name));
  }

  return (
    <FormDialog check={CREATES} title="New trigger" submitLabel="Create trigger" onSubmit={create} onClose={onClose}>
      <TextField label="Name" value={name} onChange={setName} validate={nameProblem} autoFocus />
      <Select label="Feed" options={OPTIONS} value={choice} onChange={choose} />
      {choice === OTHER_FEED && (
        <ActionField
          label="Feed action"
          description="It receives your namespace key, with which it fires the trigger."
          value={otherFeed}
          onChange={setOtherFeed}
        />
      )}
      {fields.map(({ parameter, label, isOptional, type, ...help }) => (
        <TextField
          key={`${choice} ${parameter}`}
          {...help}
          label={isOptional ? `${label} (optional)` : label}
          type={type === 'password' ? type : 'text'}
          autoComplete={type === 'password' ? 'new-password' : 'off'}
          value={values[parameter] ?? ''}
          onChange={(value) => setValues({ ...values, [parameter]: value })}
          validate={(value) => fieldProblem({ isOptional, type }, value)}
        />
      ))}
      <JsonField
        label={fields.length ? 'Other parameters (optional)' : 'Parameters (optional)'}
        description={choice === NO_FEED ? 'Added to every event.' : 'Passed to the feed action.'}
        placeholder={source?.example ?? '{"name": "value"}'}
        rows={3}
        value={json}
        onChange={setJson}
      />
    </FormDialog>
  );
}

function fieldProblem({ isOptional, type }: Partial<SourceField>, value: string): string | undefined {
  if (!value.trim()) return isOptional ? undefined : 'Enter a value.';
  return type === 'number' && !/^\s*\d+\s*$/.test(value) ? 'Enter a whole number.' : undefined;
}

function parametersOf(fields: SourceField[], values: Record<string, string>): Record<string, unknown> {
  const parameters: Record<string, unknown> = {};
  for (const { parameter, type } of fields) {
    const value = type === 'password' ? values[parameter] : values[parameter]?.trim();
    if (value) parameters[parameter] = type === 'number' ? Number(value) : value;
  }
  return parameters;
}
