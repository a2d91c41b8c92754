/** Values as text. A text area turns every CR into LF, so those are taken out before editing and put back after. */

const VISIBLE_CR = '␍';

export interface Editable {
  text: string;
  encode: (edited: string) => Uint8Array<ArrayBuffer>;
  hint?: string;
}

/** `undefined` for binary data: not UTF-8, or with control characters other than tabs and line endings. */
export function textOf(bytes: Uint8Array): string | undefined {
  if (bytes.some((byte) => byte < 32 && byte !== 9 && byte !== 10 && byte !== 13)) return undefined;
  try {
    // This option keeps a byte order mark in the text.
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return undefined;
  }
}

/** `undefined` if a text area cannot hold the value without changing it. */
export function editable(bytes: Uint8Array): Editable | undefined {
  const text = textOf(bytes);
  if (text === undefined) return undefined;
  const encoder = new TextEncoder();
  if (!text.includes('\r')) return { text, encode: (edited) => encoder.encode(edited) };
  const shownAs = (stored: string, shown: string, hint: string): Editable => ({
    text: text.replaceAll(stored, shown),
    encode: (edited) => encoder.encode(edited.replaceAll(shown, stored)),
    hint,
  });
  if (!/[\r\n]/.test(text.replaceAll('\r\n', ''))) return shownAs('\r\n', '\n', 'Lines end with CRLF, as before.');
  if (text.includes(VISIBLE_CR)) return undefined;
  return shownAs('\r', VISIBLE_CR, `${VISIBLE_CR} stands for a carriage return.`);
}
