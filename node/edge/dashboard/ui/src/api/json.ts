/** JSON that keeps 64-bit integers exact, in browsers that have `JSON.rawJSON`, and access to unparsed text. */

const { rawJSON } = JSON as { rawJSON?: (text: string) => unknown };

const sources = new WeakMap<object, string>();
const STRUCTURE = /"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{},:]/g;

export function parseJson(text: string): unknown {
  const value = parseWithIntegers(text);
  if (typeof value === 'object' && value && 'parameters' in value) sources.set(value, text);
  return value;
}

/** The text from which `parseJson` made an entity with parameters. */
export function sourceOf(entity: object): string {
  const text = sources.get(entity);
  if (text === undefined) throw new Error('The response has no parameters.');
  return text;
}

/** The text of each item of a valid JSON array, or of each name and value of an object in turn. */
export function childrenOf(json: string): string[] {
  const children: string[] = [];
  let [depth, start] = [0, 0];
  for (const { 0: token, index } of json.matchAll(STRUCTURE)) {
    if (token.startsWith('"')) continue;
    if (token === '[' || token === '{') {
      if (++depth === 1) start = index + 1;
      continue;
    }
    if (depth === 1) {
      children.push(json.slice(start, index).trim());
      start = index + 1;
    }
    if (token === ']' || token === '}') depth--;
  }
  return children.filter(Boolean);
}

/** The text of a member of a valid JSON object. */
export function memberOf(json: string, name: string): string {
  const text = childrenOf(json).find((_, index, all) => index % 2 === 1 && all[index - 1] === JSON.stringify(name));
  if (text === undefined) throw new Error(`The response has no member "${name}".`);
  return text;
}

/** Integers that a double would round become opaque values, which `JSON.stringify` writes back unchanged. */
function parseWithIntegers(text: string): unknown {
  // A reviver makes parsing several times slower, so it is used only if such an integer may be present.
  if (!rawJSON || !/[:,[]\s*-?\d{16}/.test(text)) return JSON.parse(text);
  return JSON.parse(text, (_key, value: unknown, context?: { source?: string }) => {
    const isRounded = typeof value === 'number' && Math.abs(value) > Number.MAX_SAFE_INTEGER;
    return isRounded && context?.source ? rawJSON(context.source) : value;
  });
}

/** Why `text` cannot be sent as parameters, or `undefined` if it is a JSON object or blank. */
export function jsonObjectProblem(text: string): string | undefined {
  const json = text.trim() || '{}';
  return jsonProblem(json) ?? (json.startsWith('{') ? undefined : 'Enter a JSON object, such as {"name": "value"}.');
}

export function jsonProblem(text: string): string | undefined {
  try {
    JSON.parse(text);
    return undefined;
  } catch (error) {
    return `This is not valid JSON: ${(error as Error).message}`;
  }
}
