import type { ReactNode } from 'react';
import { Button as AriaButton, type ButtonProps as AriaButtonProps } from 'react-aria-components/Button';

import { useRefusal, type Role } from '../api/role';
import { Icon, type IconName } from './Icon';
import { toast } from './Toasts';

interface Look {
  variant?: 'default' | 'primary' | 'danger' | 'quiet';
  icon?: IconName;
  children?: ReactNode;
}

interface Restricted {
  /** For a key with a lower role, the button is disabled and its tooltip says why. */
  needs?: Role;
}

type Behavior = Omit<AriaButtonProps, 'children' | 'className'> & Restricted;

function BaseButton({ needs, ...props }: AriaButtonProps & Restricted) {
  const refusal = useRefusal(needs);
  if (!refusal) return <AriaButton {...props} />;
  return (
    <span className="refused" title={refusal}>
      <AriaButton {...props} isDisabled />
    </span>
  );
}

/** Takes React Aria's `onPress`, `isDisabled`, `isPending` and `type`. */
export function Button({ variant = 'default', icon, children, ...behavior }: Look & Behavior) {
  return (
    <BaseButton {...behavior} className={`button ${variant}`}>
      {behavior.isPending ? <span className="spinner" /> : icon && <Icon name={icon} />}
      {children}
    </BaseButton>
  );
}

export function LinkButton({ href, ...props }: Look & Restricted & { href: string }) {
  const { variant = 'default', icon, children, needs } = props;
  if (useRefusal(needs)) return <Button {...props} />;
  return (
    <a className={`button ${variant}`} href={href}>
      {icon && <Icon name={icon} />}
      {children}
    </a>
  );
}

export function IconButton({ icon, label, ...behavior }: { icon: IconName; label: string } & Behavior) {
  return (
    <BaseButton {...behavior} className="button quiet icon-only" aria-label={label}>
      <span title={label}>{behavior.isPending ? <span className="spinner" /> : <Icon name={icon} />}</span>
    </BaseButton>
  );
}

export function CopyButton({ text, label = 'Copy' }: { text: string; label?: string }) {
  const onPress = () =>
    copy(text).then(
      () => toast('Copied'),
      () => toast('The browser refused to copy. Select the text instead.', 'danger'),
    );
  return <IconButton icon="copy" label={label} onPress={onPress} />;
}

async function copy(text: string): Promise<void> {
  if (window.isSecureContext) return navigator.clipboard.writeText(text);
  // The Clipboard API is missing on plain HTTP, except on loopback.
  const supply = (event: ClipboardEvent) => {
    event.clipboardData?.setData('text/plain', text);
    event.preventDefault();
  };
  document.addEventListener('copy', supply);
  const isCopied = document.execCommand('copy');
  document.removeEventListener('copy', supply);
  if (!isCopied) throw new Error('the copy command is disabled');
}
