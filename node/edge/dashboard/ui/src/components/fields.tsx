/** Form controls. All are controlled: they take `value` and call `onChange` with the new value. */
import { useState, type ReactNode } from 'react';
import { Button } from 'react-aria-components/Button';
import { FieldError } from 'react-aria-components/FieldError';
import { Input } from 'react-aria-components/Input';
import { Label } from 'react-aria-components/Label';
import { ListBox, ListBoxItem } from 'react-aria-components/ListBox';
import { Popover } from 'react-aria-components/Popover';
import { RadioButton, RadioField, RadioGroup } from 'react-aria-components/RadioGroup';
import { SearchField as AriaSearchField } from 'react-aria-components/SearchField';
import { Select as AriaSelect, SelectValue } from 'react-aria-components/Select';
import { SwitchButton, SwitchField } from 'react-aria-components/Switch';
import { Text } from 'react-aria-components/Text';
import { TextArea } from 'react-aria-components/TextArea';
import { TextField as AriaTextField, type TextFieldProps as AriaTextFieldProps } from 'react-aria-components/TextField';

import { jsonObjectProblem } from '../api/json';
import { Icon, type IconName } from './Icon';

interface Controlled<T> {
  label: string;
  value: T;
  onChange: (value: T) => void;
}

interface TextFieldProps extends Omit<AriaTextFieldProps, 'children' | 'className'> {
  label: string;
  description?: ReactNode;
  placeholder?: string;
  /** Makes it a text area in a monospace font. */
  rows?: number;
}

/** `validate` returns a message or `undefined`. An invalid field shows it and keeps its form from being submitted. */
export function TextField({ label, description, placeholder, rows, ...props }: TextFieldProps) {
  // The error appears on submit and goes away on typing. On blur, it would move a button from under the pointer.
  const [wasRejected, setRejected] = useState(false);
  const input = {
    className: 'input',
    placeholder,
    spellCheck: false,
    autoCapitalize: 'off',
    onInvalid: () => setRejected(true),
    onChange: () => setRejected(false),
  };
  return (
    <AriaTextField autoComplete="off" {...props} className="field">
      <Label className="label">{label}</Label>
      {rows ? <TextArea {...input} rows={rows} /> : <Input {...input} />}
      {description && (
        <Text slot="description" className="hint">
          {description}
        </Text>
      )}
      {(wasRejected || props.isInvalid) && <FieldError className="field-error" />}
    </AriaTextField>
  );
}

/** The text of a JSON object, or blank. Send it as typed, so that large numbers stay exact. */
export function JsonField(props: TextFieldProps) {
  return <TextField rows={6} placeholder='{"name": "value"}' validate={jsonObjectProblem} {...props} />;
}

/** The `/` key focuses the first one on a page. */
export function SearchField({ label, value, onChange }: Controlled<string>) {
  return (
    <AriaSearchField className="search" aria-label={label} value={value} onChange={onChange}>
      <Icon name="search" />
      <Input className="input" placeholder={label} spellCheck={false} autoComplete="off" aria-keyshortcuts="/" />
      {value ? (
        <Button className="button quiet icon-only">
          <Icon name="close" />
        </Button>
      ) : (
        <kbd aria-hidden="true">/</kbd>
      )}
    </AriaSearchField>
  );
}

interface ChoiceProps<T> extends Controlled<T> {
  options: readonly { value: T; label: string; icon?: IconName }[];
}

/** `hideLabel` is for toolbars, where the selected option explains itself. */
export function Select<T extends string>({
  label,
  hideLabel,
  options,
  value,
  onChange,
}: ChoiceProps<T> & { hideLabel?: boolean }) {
  // Keys are prefixed because an option's value may be empty.
  return (
    <AriaSelect className="field" value={`:${value}`} onChange={(key) => onChange(String(key).slice(1) as T)}>
      <Label className={hideLabel ? 'visually-hidden' : 'label'}>{label}</Label>
      <Button className="button default select">
        <SelectValue className="truncate" />
        <Icon name="down" />
      </Button>
      <Popover className="popover" offset={4}>
        <ListBox className="options">
          {options.map((option) => (
            <ListBoxItem key={option.value} id={`:${option.value}`} className="option">
              {option.label}
            </ListBoxItem>
          ))}
        </ListBox>
      </Popover>
    </AriaSelect>
  );
}

/** A few options side by side. One with an icon shows only that. */
export function Segmented<T extends string>({ label, options, value, onChange }: ChoiceProps<T>) {
  return (
    <RadioGroup
      className="segmented"
      aria-label={label}
      orientation="horizontal"
      value={value}
      onChange={(next) => onChange(next as T)}
    >
      {options.map((option) => (
        <RadioField key={option.value} value={option.value} aria-label={option.icon && option.label}>
          <RadioButton className="segment">
            {option.icon ? (
              <span title={option.label}>
                <Icon name={option.icon} />
              </span>
            ) : (
              option.label
            )}
          </RadioButton>
        </RadioField>
      ))}
    </RadioGroup>
  );
}

export function Switch({
  label,
  hideLabel,
  value,
  onChange,
  isDisabled,
}: Controlled<boolean> & { hideLabel?: boolean; isDisabled?: boolean }) {
  return (
    <SwitchField isSelected={value} onChange={onChange} isDisabled={isDisabled}>
      <SwitchButton className="switch">
        <span className="switch-track" />
        <span className={hideLabel ? 'visually-hidden' : undefined}>{label}</span>
      </SwitchButton>
    </SwitchField>
  );
}
