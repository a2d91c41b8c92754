/** The parts of a rule that several pages show. */
import { annotation, nameWithin } from '../../api/entities';
import { apiPath, hasStatus, request } from '../../api/http';
import { useWrite } from '../../api/queries';
import { useRefusal } from '../../api/role';
import { useNamespace } from '../../api/session';
import { Switch, toast } from '../../components';
import { links } from '../../links';
import { EntityLink } from '../references';
import type { Reference, RuleStatus, RuleSummary } from './types';

/** An action of another namespace has no page, so it is plain text. */
export function ActionLink({ action }: { action: Reference }) {
  const qualified = `/${action.path}/${action.name}`;
  const name = nameWithin(useNamespace(), qualified);
  return name ? <EntityLink kind="action" name={name} /> : qualified;
}

export function RuleOrder({ rule }: { rule: RuleSummary }) {
  const ordered = annotation(rule, 'ordered');
  const pointer = typeof ordered === 'string' && ordered.startsWith('/') ? ordered : undefined;
  if (ordered !== true && !pointer) return <span className="muted">Unordered</span>;
  return <a href={links.orderingKeys()}>By {pointer ?? "the source's key"}</a>;
}

export function RuleSwitch({ name, status }: { name: string; status: RuleStatus }) {
  const refusal = useRefusal('deployer');
  const write = useWrite((next: RuleStatus) => setStatus(name, next));

  function onChange(isActive: boolean) {
    // Disabling the switch meanwhile would take the keyboard focus away.
    if (write.isPending) return;
    const verb = isActive ? 'enabled' : 'disabled';
    write.mutate(isActive ? 'active' : 'inactive', {
      onSuccess: () => toast(`Rule ${name} is ${verb}`),
      onError: (error) => toast(`Rule ${name} was not ${verb}. ${error.message}`, 'danger'),
    });
  }

  return (
    <Switch
      label={`Rule ${name} is active`}
      hideLabel
      value={status === 'active'}
      onChange={onChange}
      isDisabled={Boolean(refusal)}
    />
  );
}

async function setStatus(rule: string, status: RuleStatus): Promise<void> {
  try {
    await request('POST', apiPath('rules', rule), { body: { status } });
  } catch (error) {
    // This route answers with the text "OK", and `request` rejects whatever is not JSON.
    if (!hasStatus(error, 200)) throw error;
  }
}
