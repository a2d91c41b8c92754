import { Hono } from 'hono';

import { displayName } from './names.js';

// The bindings are the manifest's `env`.
const app = new Hono<{ Bindings: { SALUTATION: string } }>();

app.get('/', (c) => {
  const name = displayName(c.req.query('name'));
  return c.json({ greeting: `${c.env.SALUTATION}, ${name}!` });
});

export default app;
