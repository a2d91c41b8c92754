import { useState } from 'react';

import { CREATES } from '../../api/dependents';
import { nameProblem } from '../../api/entities';
import { apiPath, hasStatus, request } from '../../api/http';
import { FormDialog, Select, TextField, toast } from '../../components';
import { qualifyAction } from './feeds';
import { ActionField, TriggerField } from './NameField';

type Order = 'none' | 'source' | 'pointer';

const ORDERS: { value: Order; label: string }[] = [
  { value: 'none', label: 'Unordered' },
  { value: 'source', label: "By the source's key" },
  { value: 'pointer', label: 'By a value in the event' },
];

/** Asks for the trigger unless one is given. */
export function NewRuleDialog({ trigger: given, onClose }: { trigger?: string; onClose: () => void }) {
  const [name, setName] = useState('');
  const [trigger, setTrigger] = useState(given ?? '');
  const [action, setAction] = useState('');
  const [order, setOrder] = useState<Order>('none');
  const [pointer, setPointer] = useState('');

  async function create() {
    const ordered = order === 'pointer' ? pointer.trim() : true;
    const annotations = order === 'none' ? [] : [{ key: 'ordered', value: ordered }];
    const body = { trigger: `/_/${trigger.trim()}`, action: qualifyAction(action.trim()), annotations };
    await request('PUT', apiPath('rules', name), { body }).catch((error: unknown) => {
      throw hasStatus(error, 409) ? new Error(`The name ${name} is taken. Choose another.`) : error;
    });
    toast(`Created rule ${name}`);
  }

  return (
    <FormDialog
      check={CREATES}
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
      <Select label="Order" options={ORDERS} value={order} onChange={setOrder} />
      {order === 'pointer' && (
        <TextField
          label="JSON pointer"
          description="Events with the same value here run one after another."
          placeholder="/customer/id"
          value={pointer}
          onChange={setPointer}
        />
      )}
    </FormDialog>
  );
}
