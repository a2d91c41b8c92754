import { useMemo, type ReactNode } from 'react';

import { formatCount } from '../format';
import { CopyButton } from './Button';

/** Longer text would make the page slow. The copy button still copies all of it. */
const MAX_SHOWN_CHARACTERS = 200_000;
const MAX_HIGHLIGHTED_CHARACTERS = 30_000;
const TOKEN = /("(?:[^"\\]|\\.)*")(:)?|true|false|null|-?\d[\d.e+-]*/gi;

export function JsonView({ value, label }: { value: unknown; label: string }) {
  const text = useMemo(() => JSON.stringify(value ?? null, null, 2), [value]);
  const highlighted = useMemo(() => (text.length <= MAX_HIGHLIGHTED_CHARACTERS ? highlight(text) : undefined), [text]);
  return (
    <TextView text={text} label={label}>
      {highlighted}
    </TextView>
  );
}

/** Preformatted text that scrolls and can be copied. `children` replaces the plain rendering. */
export function TextView({ text, label, children }: { text: string; label: string; children?: ReactNode }) {
  return (
    <div className="text-view">
      <pre tabIndex={0} role="group" aria-label={label}>
        {children ?? text.slice(0, MAX_SHOWN_CHARACTERS)}
      </pre>
      {text.length > MAX_SHOWN_CHARACTERS && (
        <p className="card-footer">
          Showing the first {formatCount(MAX_SHOWN_CHARACTERS)} of {formatCount(text.length)} characters. Copy to get
          all.
        </p>
      )}
      <CopyButton text={text} label={`Copy ${label.toLowerCase()}`} />
    </div>
  );
}

function highlight(json: string): ReactNode[] {
  const parts: ReactNode[] = [];
  let position = 0;
  for (const match of json.matchAll(TOKEN)) {
    const [whole, string, colon] = match;
    const token = string ?? whole;
    parts.push(
      json.slice(position, match.index),
      <span key={match.index} className={colon ? 'json-key' : string ? 'json-string' : 'json-literal'}>
        {token}
      </span>,
    );
    position = match.index + token.length;
  }
  return [...parts, json.slice(position)];
}
