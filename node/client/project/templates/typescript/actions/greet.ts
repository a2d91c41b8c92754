import { state } from '@whisp/state';

import { displayName } from '../lib/names.js';

/** The inputs from manifest.yaml and the caller's arguments. */
interface Params {
  salutation: string;
  name?: string;
}

/** Over HTTP, `body` becomes the response. */
export async function main({ salutation, name: given }: Params) {
  const name = displayName(given);
  console.log(`greeting ${name}`);
  const visits = await state.increment('visits');
  return { body: { greeting: `${salutation}, ${name}!`, visits } };
}
