import { state } from '@whisp/state';

/** The inputs from manifest.yaml and the caller's arguments. */
interface Params {
  salutation: string;
  name?: string;
}

/** Over HTTP, `body` becomes the response. */
export async function main({ salutation, name = 'world' }: Params) {
  console.log(`greeting ${name}`);
  const visits = await state.increment('visits');
  return { body: { greeting: `${salutation}, ${name}!`, visits } };
}
