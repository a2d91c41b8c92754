import { useState } from 'react';

import { replaces } from '../../api/dependents';
import { ifUnchanged } from '../../api/entities';
import { apiPath, request } from '../../api/http';
import { rollOut } from '../../api/rollouts';
import type { Action } from '../../api/types';
import { Badge, Button, Card, FormDialog, Loaded, Notice, Switch, toast } from '../../components';
import { href } from '../../router';
import { isApp } from '../actions/traits';
import { RolloutHint } from '../apps/RolloutHint';
import { SECRETS, secretsOf, useSecrets } from './api';

interface Props {
  name: string;
  action: Action;
}

export function AttachedSecrets(props: Props) {
  const existing = useSecrets().data;
  const [isChoosing, setChoosing] = useState(false);
  const attached = secretsOf(props.action);
  const missing = attached.filter((name) => existing?.every((secret) => secret.name !== name));
  const choose = (
    <Button needs="deployer" onPress={() => setChoosing(true)}>
      Choose secrets
    </Button>
  );
  return (
    <Card title="Secrets" actions={choose} flush>
      {missing.length > 0 && (
        <Notice tone="danger">Calls fail until these secrets are set again or detached: {missing.join(', ')}.</Notice>
      )}
      <p className="card-note row">
        {attached.length === 0 ? 'None.' : attached.map((name) => <Badge key={name}>{name}</Badge>)}
      </p>
      {isChoosing && <ChooseSecrets {...props} onClose={() => setChoosing(false)} />}
    </Card>
  );
}

/** Applies only what the user switched, so that concurrent changes to other secrets are kept. */
function ChooseSecrets({ name, action, onClose }: Props & { onClose: () => void }) {
  const secrets = useSecrets();
  const [switched, setSwitched] = useState<ReadonlyMap<string, boolean>>(new Map());
  const attached = secretsOf(action);

  async function save() {
    if (switched.size === 0) return;
    const path = apiPath('actions', name);
    const current = await request<Action>('GET', path, { query: { code: false } });
    const value = [...new Set([...secretsOf(current), ...switched.keys()])].filter((it) => switched.get(it) ?? true);
    if (isApp(current)) {
      const added = value.filter((it) => !secretsOf(current).includes(it));
      const unset = secretsOf(current).filter((it) => !value.includes(it));
      if (added.length + unset.length > 0) await rollOut(name, { operation: 'env', secrets: added, unset });
    } else {
      const body = value.length > 0 ? { annotations: [{ key: SECRETS, value }] } : { delAnnotations: [SECRETS] };
      await request('PUT', path, { query: ifUnchanged(current), body });
    }
    toast('Secrets saved');
  }
  return (
    <FormDialog
      check={replaces('action', name)}
      title={`Secrets of ${name}`}
      submitLabel="Save"
      onSubmit={save}
      onClose={onClose}
    >
      <p className="muted">
        Each becomes an environment variable. Create them under <a href={href(['secrets'])}>Secrets</a>.{' '}
        {isApp(action) && <RolloutHint />}
      </p>
      <Loaded query={secrets}>
        {(existing) =>
          [...new Set([...existing.map((secret) => secret.name), ...attached])].map((secret) => (
            <Switch
              key={secret}
              label={secret}
              value={switched.get(secret) ?? attached.includes(secret)}
              onChange={(isOn) => setSwitched(new Map(switched).set(secret, isOn))}
            />
          ))
        }
      </Loaded>
    </FormDialog>
  );
}
