import { useState } from 'react';

import { toObject } from '../../api/entities';
import { useRefusal } from '../../api/role';
import type { KeyValue } from '../../api/types';
import { Card, JsonView, Switch } from '../../components';

export const MASK = '••••••';

/** Parameters often hold secrets, and so does one annotation. Those values are masked until the user asks for them. */
export function KeyValues({ title, entries }: { title: 'Parameters' | 'Annotations'; entries: KeyValue[] }) {
  const [isRevealed, setRevealed] = useState(false);
  const refusal = useRefusal('deployer');
  const isSecret = ({ key }: KeyValue) => title === 'Parameters' || key === 'require-whisk-auth';
  const shown = entries.map((entry) => (isSecret(entry) && !isRevealed ? { ...entry, value: MASK } : entry));
  return (
    <Card
      title={title}
      flush
      actions={
        !refusal && entries.some(isSecret) && <Switch label="Show values" value={isRevealed} onChange={setRevealed} />
      }
    >
      {entries.length > 0 ? <JsonView label={title} value={toObject(shown)} /> : <p className="card-note">None.</p>}
    </Card>
  );
}
