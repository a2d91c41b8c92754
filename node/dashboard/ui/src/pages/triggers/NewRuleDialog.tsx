import { useState } from 'react';

import { nameProblem } from '../../api/entities';
import { apiPath, hasStatus, request } from '../../api/http';
import { FormDialog, TextField, toast } from '../../components';
import { qualifyAction } from './feeds';
import { ActionField, TriggerField } from './NameField';

/** Asks for the trigger unless one is given. */
export function NewRuleDialog({ trigger: given, onClose }: { trigger?: string; onClose: () => void }) {
  const [name, setName] = useState('');
  const [trigger, setTrigger] = useState(given ?? '');
  const [action, setAction] = useState('');

  async function create() {
    const body = { trigger: `/_/${trigger.trim()}`, action: qualifyAction(action.trim()) };
    await request('PUT', apiPath('rules', name), { body }).catch((error: unknown) => {
      throw hasStatus(error, 409) ? new Error(`The name ${name} is taken. Choose another.`) : error;
    });
    toast(`Created rule ${name}`);
  }

  return (
    <FormDialog
      title={given ? `New rule for ${given}` : 'New rule'}
      submitLabel="Create rule"
      onSubmit={create}
      onClose={onClose}
    >
      <TextField label="Name" value={name} onChange={setName} validate={nameProblem} autoFocus />
      {!given && <TriggerField label="Trigger" value={trigger} onChange={setTrigger} />}
      <ActionField
        label="Action"
        description="Invoked with each event. To try a rule, use /whisk.system/utils/echo."
        value={action}
        onChange={setAction}
      />
    </FormDialog>
  );
}
