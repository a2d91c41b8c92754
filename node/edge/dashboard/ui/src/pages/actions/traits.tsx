/** What an action's annotations say about it. */
import { annotation, textAnnotation } from '../../api/entities';
import type { KeyValue } from '../../api/types';
import { Badge } from '../../components';

type Annotated = { annotations: KeyValue[] };

export function kindOf(action: Annotated): string {
  return isStatic(action) ? 'static site' : (textAnnotation(action, 'exec') ?? 'unknown');
}

export function isStatic(action: Annotated): boolean {
  return (annotation(action, 'whisp-app') as { form?: unknown } | null | undefined)?.form === 'static';
}

export function isWeb(action: Annotated): boolean {
  return annotation(action, 'web-export') === true;
}

/** An app takes HTTP requests, and cannot be invoked. */
export function isApp(action: Annotated): boolean {
  return annotation(action, 'whisp-app') != null;
}

/** The calls that the action's callers see, where those under its name include others. */
export function callTypeOf(action: Annotated): 'app' | 'composition' | undefined {
  if (isApp(action)) return 'app';
  return annotation(action, 'conductor') ? 'composition' : undefined;
}

/** As `whisp action update --web` sets them. `final` keeps callers from overriding the action's parameters. */
export function webAnnotations(isOn: boolean): KeyValue[] {
  return [
    { key: 'web-export', value: isOn },
    { key: 'final', value: isOn },
  ];
}

/** Keeps web requests and a webhook's events from overriding the parameters of any step. */
export const PROTECT_PARAMETERS = 'protect-parameters';

/** What a web action needs beside its own `final` to protect its parameters, unless its owner has decided. */
export function missingProtection(action: Annotated): KeyValue[] {
  const isFlow = kindOf(action) === 'sequence' || Boolean(annotation(action, 'conductor'));
  const isMissing = annotation(action, PROTECT_PARAMETERS) === undefined && isFlow;
  return isMissing ? [{ key: PROTECT_PARAMETERS, value: true }] : [];
}

/** Under the strict rules, every failure of a web action answers 500. */
export const WEB_STRICT = 'web-strict';

/** What a deployment of code adds to a web action whose rules nobody has chosen, as `whisp` does. */
export function strictByDefault(action: Annotated): KeyValue[] | undefined {
  return isWeb(action) && annotation(action, WEB_STRICT) === undefined ? [{ key: WEB_STRICT, value: true }] : undefined;
}

export function Traits({ action }: { action: Annotated }) {
  return (
    <>
      <Badge>{kindOf(action)}</Badge> {isWeb(action) && <Badge tone="accent">web</Badge>}{' '}
      {isApp(action) && <Badge tone="accent">app</Badge>}{' '}
      {Boolean(annotation(action, 'conductor')) && <Badge tone="info">conductor</Badge>}{' '}
      {annotation(action, 'feed') !== undefined && <Badge tone="info">feed</Badge>}
    </>
  );
}
