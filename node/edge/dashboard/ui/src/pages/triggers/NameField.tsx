/** Text fields that suggest the names of existing entities. */
import { useId } from 'react';
import { FieldError } from 'react-aria-components/FieldError';
import { Input } from 'react-aria-components/Input';
import { Label } from 'react-aria-components/Label';
import { Text } from 'react-aria-components/Text';
import { TextField } from 'react-aria-components/TextField';

import { matcher, nameProblem, relativeName } from '../../api/entities';
import { useList } from '../../api/queries';
import { qualifyAction } from './feeds';

const MAX_SUGGESTIONS = 50;

interface Props {
  label: string;
  description?: string;
  value: string;
  onChange: (value: string) => void;
}

export function TriggerField(props: Props) {
  return <NameField {...props} collection="triggers" validate={(name) => nameProblem(name.trim())} />;
}

export function ActionField(props: Props) {
  const validate = (name: string) =>
    qualifyAction(name.trim()) ? undefined : 'Enter a name such as hello, demo/hello or /whisk.system/utils/echo.';
  return <NameField {...props} collection="actions" validate={validate} />;
}

interface NameFieldProps extends Props {
  collection: 'actions' | 'triggers';
  validate: (name: string) => string | undefined;
}

function NameField({ label, description, collection, ...field }: NameFieldProps) {
  const id = useId();
  const names = useList(collection).data?.map(relativeName) ?? [];
  return (
    <TextField {...field} className="field" autoComplete="off">
      <Label className="label">{label}</Label>
      <Input className="input" list={id} spellCheck={false} autoCapitalize="off" />
      <datalist id={id}>
        {names
          .filter(matcher(field.value))
          .slice(0, MAX_SUGGESTIONS)
          .map((name) => (
            <option key={name} value={name} />
          ))}
      </datalist>
      {description && (
        <Text slot="description" className="hint">
          {description}
        </Text>
      )}
      <FieldError className="field-error" />
    </TextField>
  );
}
