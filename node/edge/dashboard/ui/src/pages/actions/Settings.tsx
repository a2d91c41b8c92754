import { useState } from 'react';

import { replaces } from '../../api/dependents';
import { annotation } from '../../api/entities';
import { apiPath, request } from '../../api/http';
import type { Action } from '../../api/types';
import { Button, Card, Facts, FormDialog, Switch, TextField, toast } from '../../components';
import { formatDateTime, formatDuration } from '../../format';
import { Parameters } from '../parameters/Parameters';
import { AttachedSecrets } from '../secrets/AttachedSecrets';
import { KeyValues } from './KeyValues';
import { isApp, isStatic, isWeb, kindOf, missingProtection, WEB_STRICT, webAnnotations } from './traits';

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
            ['Kind', isStatic(action) ? kindOf(action) : exec.kind],
            ['Image', !isStatic(action) && exec.image],
            ['Entry point', exec.main],
            ['Web action', !isApp(action) && (isWeb(action) ? 'Yes' : 'No')],
            ['Strict rules', isWeb(action) && (annotation(action, WEB_STRICT) === true ? 'Yes' : 'No')],
            ['Memory', `${limits.memory} MB`],
            ['Timeout', formatDuration(limits.timeout)],
            ['Logs', `${limits.logs} MB`],
            [concurrencyLabel(action), limits.concurrency],
            ['Version', action.version],
            ['Updated', formatDateTime(action.updated)],
          ]}
        />
      </Card>
      {isEditable && (
        <Parameters kind="action" name={name} path={apiPath('actions', name)} app={isApp(action) ? name : undefined} />
      )}
      <div className="columns">
        {!isEditable && <KeyValues title="Parameters" entries={action.parameters} />}
        {isEditable && !isStatic(action) && <AttachedSecrets name={name} action={action} />}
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
  const [strict, setStrict] = useState<boolean>();
  const willBeWeb = web ?? isWeb(action);
  const storedStrict = annotation(action, WEB_STRICT);
  // An action that becomes a web action is strict by default.
  const willBeStrict = strict ?? (storedStrict ?? !isWeb(action)) === true;
  async function save() {
    const annotations = willBeWeb === isWeb(action) ? [] : webAnnotations(willBeWeb);
    if (willBeWeb && !isWeb(action)) annotations.push(...missingProtection(action));
    if (willBeWeb && (willBeStrict !== (storedStrict === true) || strict !== undefined)) {
      annotations.push({ key: WEB_STRICT, value: willBeStrict });
    }
    const body = {
      limits: Object.fromEntries(Object.entries(limits).map(([key, text]) => [key, Number(text)])),
      annotations: annotations.length > 0 ? annotations : undefined,
    };
    await request('PUT', apiPath('actions', name), { query: { overwrite: true }, body });
    toast('Settings saved');
  }
  return (
    <FormDialog
      check={replaces('action', name)}
      title="Edit settings"
      submitLabel="Save"
      onSubmit={save}
      onClose={onClose}
    >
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
        <Switch label="Web action, callable without a namespace key" value={willBeWeb} onChange={setWeb} />
      )}
      {!isApp(action) && willBeWeb && (
        <Switch label="Strict rules, so that a failure answers 500" value={willBeStrict} onChange={setStrict} />
      )}
    </FormDialog>
  );
}
