/** Who may reach an app, and whether it redirects to HTTPS. */
import { useState } from 'react';

import { noCheck } from '../../api/dependents';
import { apiPath, request } from '../../api/http';
import { useApi } from '../../api/queries';
import { Button, Card, FormDialog, Loaded, Notice, Select, Switch, toast } from '../../components';
import { RELOAD_MS, type AppAccess, type Ingress } from './api';

const LEVELS: { value: AppAccess; label: string }[] = [
  { value: 'public', label: 'Public' },
  { value: 'team', label: 'Team' },
  { value: 'private', label: 'Private' },
];

const ADMITTED: Record<AppAccess, string> = {
  public: 'Anyone can reach this app.',
  team: "This app admits the namespace's code, its keys that may invoke, and its people after they sign in.",
  private: "This app admits only the namespace's code, and its keys that may invoke.",
};

export function Access({ name }: { name: string }) {
  const query = useApi<Ingress>(apiPath('ingress', name), { refetchInterval: RELOAD_MS });
  const [edited, edit] = useState<Ingress>();
  const change = query.data && (
    <Button needs="deployer" onPress={() => edit(query.data)}>
      Change access
    </Button>
  );
  return (
    <Card title="Access" flush actions={change}>
      <Loaded query={query}>
        {({ access, httpsRedirect, warnings }) => (
          <>
            {warnings.length > 0 && <Notice tone="warning">{warnings.join(' ')}</Notice>}
            <p className="card-note">
              {ADMITTED[access]} {httpsRedirect && 'Hosts that have a public certificate redirect HTTP to HTTPS.'}
            </p>
          </>
        )}
      </Loaded>
      {edited && <ChangeAccess name={name} stored={edited} onClose={() => edit(undefined)} />}
    </Card>
  );
}

function ChangeAccess({ name, stored, onClose }: { name: string; stored: Ingress; onClose: () => void }) {
  // Only what the user has touched is sent, so that an old dialog cannot reopen the app.
  const [access, setAccess] = useState<AppAccess>();
  const [httpsRedirect, setHttpsRedirect] = useState<boolean>();
  async function save() {
    await request('PUT', apiPath('ingress', name), { body: { access, httpsRedirect } });
    toast(`Changed the access to ${name}`);
  }
  return (
    <FormDialog
      check={noCheck('It changes a setting that can be changed back.')}
      title={`Access to ${name}`}
      submitLabel="Save"
      onSubmit={save}
      onClose={onClose}
    >
      <Select label="Level" options={LEVELS} value={access ?? stored.access} onChange={setAccess} />
      <p>{ADMITTED[access ?? stored.access]}</p>
      <Switch
        label="Redirect HTTP to HTTPS"
        value={httpsRedirect ?? stored.httpsRedirect}
        onChange={setHttpsRedirect}
      />
    </FormDialog>
  );
}
