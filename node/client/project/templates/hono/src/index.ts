import { Hono } from 'hono';

// The bindings are the manifest's `env`.
const app = new Hono<{ Bindings: { SALUTATION: string } }>();

app.get('/', (c) => {
  const name = c.req.query('name') ?? 'world';
  return c.json({ greeting: `${c.env.SALUTATION}, ${name}!` });
});

export default app;
