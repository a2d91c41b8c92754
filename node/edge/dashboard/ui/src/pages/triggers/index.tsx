/** Triggers with their feeds, at `#/triggers`, and rules, at `#/rules`. */
import { useRoute } from '../../router';
import { RuleList } from './RuleList';
import { RulePage } from './RulePage';
import { TriggerList } from './TriggerList';
import { TriggerPage } from './TriggerPage';

export function TriggersSection() {
  const [, name] = useRoute().segments;
  return name === undefined ? <TriggerList /> : <TriggerPage name={name} />;
}

export function RulesSection() {
  const [, name] = useRoute().segments;
  return name === undefined ? <RuleList /> : <RulePage name={name} />;
}
