import { useState } from 'react';

import { annotation } from '../../api/entities';
import { apiPath, request } from '../../api/http';
import type { Action } from '../../api/types';
import { Button, Card, Facts, FormDialog, Switch, TextField, toast } from '../../components';
import { formatDateTime, formatDuration } from '../../format';
import { Parameters } from '../parameters/Parameters';
import { AttachedSecrets } from '../secrets/AttachedSecrets';
import { KeyValues } from './KeyValues';
import { isApp, isWeb, webAnnotations } from './traits';

const LIMITS = [
  ['memory', 'Memory (MB)'],
  ['timeout', 'Timeout (ms)'],
  ['logs', 'Logs (MB)'],
  ['concurrency', undefined],
] as const;

const concurrencyLabel = (action: Action) => `${isApp(action) ? 'Requests' : 'Activations'} per container`;

export function Settings({ name, action, isReadOnly }: { name: string; action: Action; isReadOnly: boolean }) {
  const [isEditing, setEditing] = useState(false);
  const { exec, limits } = action;
  const isStatic = (annotation(action, 'whisp-app') as { form?: unknown } | null | undefined)?.form === 'static';
  // A sequence has no parameters of its own, and shows its components in their place.
  const isEditable = !isReadOnly && !exec.components;
  return (
    <>
      <Card
        title="General"
        actions={
          !isReadOnly && (
            <Button needs="deployer" onPress={() => setEditing(true)}>
              Edit
            </Button>
          )
        }
      >
        <Facts
          items={[
            ['Kind', exec.kind],
            ['Image', exec.image],
            ['Entry point', exec.main],
            ['Web action', !isApp(action) && (isWeb(action) ? 'Yes' : 'No')],
            ['Memory', `${limits.memory} MB`],
            ['Timeout', formatDuration(limits.timeout)],
            ['Logs', `${limits.logs} MB`],
            [concurrencyLabel(action), limits.concurrency],
            ['Version', action.version],
            ['Updated', formatDateTime(action.updated)],
          ]}
        />
      </Card>
      {isEditable && <Parameters kind="action" path={apiPath('actions', name)} app={isApp(action) ? name : undefined} />}
      <div className="columns">
        {!isEditable && <KeyValues title="Parameters" entries={action.parameters} />}
        {isEditable && !isStatic && <AttachedSecrets name={name} action={action} />}
        <KeyValues title="Annotations" entries={action.annotations} />
      </div>
      {isEditing && <EditSettings name={name} action={action} onClose={() => setEditing(false)} />}
    </>
  );
}

/** Sends only what the user touched, so that concurrent changes to other settings are kept. */
function EditSettings({ name, action, onClose }: { name: string; action: Action; onClose: () => void }) {
  const [limits, setLimits] = useState<Record<string, string>>({});
  const [web, setWeb] = useState<boolean>();
  async function save() {
    const body = {
      limits: Object.fromEntries(Object.entries(limits).map(([key, text]) => [key, Number(text)])),
      annotations: web === undefined || web === isWeb(action) ? undefined : webAnnotations(web),
    };
    await request('PUT', apiPath('actions', name), { query: { overwrite: true }, body });
    toast('Settings saved');
  }
  return (
    <FormDialog title="Edit settings" submitLabel="Save" onSubmit={save} onClose={onClose}>
      {LIMITS.map(([key, label], index) => (
        <TextField
          key={key}
          label={label ?? concurrencyLabel(action)}
          inputMode="numeric"
          autoFocus={index === 0}
          value={limits[key] ?? String(action.limits[key])}
          onChange={(text) => setLimits({ ...limits, [key]: text })}
          validate={(text) => (/^\d{1,9}$/.test(text.trim()) ? undefined : 'Enter a whole number.')}
        />
      ))}
      {isApp(action) && <p className="hint">The app restarts with these limits, and is not probed first.</p>}
      {!isApp(action) && (
        <Switch label="Web action, callable without a namespace key" value={web ?? isWeb(action)} onChange={setWeb} />
      )}
    </FormDialog>
  );
}
