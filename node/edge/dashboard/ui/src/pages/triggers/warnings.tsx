/** The `warnings` in a feed action's result. They outlast the dialog that invoked it, until they are dismissed. */
import { session, useNamespace } from '../../api/session';
import { Button, Notice } from '../../components';
import { Store, useStore } from '../../store';

const MAX_WARNINGS = 50;

interface Warning {
  id: number;
  namespace?: string;
  trigger: string;
  text: string;
}

const warnings = new Store<Warning[]>([]);
let lastId = 0;

export function keepWarnings(trigger: string, result: unknown): void {
  const listed = (result as { warnings?: unknown } | null | undefined)?.warnings;
  const texts = Array.isArray(listed) ? listed.filter((text): text is string => typeof text === 'string') : [];
  const { namespace } = session.get();
  const added = texts.map((text) => ({ id: ++lastId, namespace, trigger, text }));
  warnings.set([...warnings.get(), ...added].slice(-MAX_WARNINGS));
}

/** Those of `trigger`, or of all triggers. */
export function FeedWarnings({ trigger }: { trigger?: string }) {
  const namespace = useNamespace();
  const all = useStore(warnings);
  const shown = all.filter((warning) => warning.namespace === namespace && (!trigger || warning.trigger === trigger));
  return shown.map((warning) => (
    <Notice
      key={warning.id}
      tone="warning"
      action={<Button onPress={() => warnings.set(all.filter((other) => other !== warning))}>Dismiss</Button>}
    >
      <strong>{warning.trigger}:</strong> {warning.text}
    </Notice>
  ));
}
