/** JSON that keeps 64-bit integers exact, in browsers that have `JSON.rawJSON`. */

const { rawJSON } = JSON as { rawJSON?: (text: string) => unknown };

/** Integers that a double would round become opaque values, which `JSON.stringify` writes back unchanged. */
export function parseJson(text: string): unknown {
  // A reviver makes parsing several times slower, so it is used only if such an integer may be present.
  if (!rawJSON || !/[:,[]\s*-?\d{16}/.test(text)) return JSON.parse(text);
  return JSON.parse(text, (_key, value: unknown, context?: { source?: string }) => {
    const isRounded = typeof value === 'number' && Math.abs(value) > Number.MAX_SAFE_INTEGER;
    return isRounded && context?.source ? rawJSON(context.source) : value;
  });
}

/** Why `text` cannot be sent as parameters, or `undefined` if it is a JSON object or blank. */
export function jsonObjectProblem(text: string): string | undefined {
  try {
    const value: unknown = JSON.parse(text.trim() || '{}');
    const isObject = typeof value === 'object' && value !== null && !Array.isArray(value);
    return isObject ? undefined : 'Enter a JSON object, such as {"name": "value"}.';
  } catch (error) {
    return `This is not valid JSON: ${(error as Error).message}`;
  }
}
