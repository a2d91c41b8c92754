// A fetch app. `/events` lists what has happened, and `/release` ends the work of `/later`.
const events = [];
let release;

const routes = {
  '/events': () => Response.json(events),
  '/about': (request, env) => Response.json(
    { url: request.url, client: request.headers.get('x-forwarded-for'), greeting: env.GREETING },
    { status: 201, headers: [['set-cookie', 'a=1'], ['set-cookie', 'b=2']] },
  ),
  '/echo': (request) => new Response(request.body),
  '/ignore': () => new Response('ignored'),
  '/empty': () => new Response(null, { status: 204 }),
  '/endless': (request) => {
    request.signal.addEventListener('abort', () => events.push('aborted'));
    return new Response(new ReadableStream({
      start: (controller) => controller.enqueue(Buffer.from('first\n')),
      cancel: () => void events.push('cancelled'),
    }));
  },
  '/broken': () => new Response(new ReadableStream({
    start: (controller) => controller.enqueue(Buffer.from('first\n')),
    pull: () => new Promise((_, reject) => setTimeout(reject, 10, new Error('secret'))),
  })),
  '/broken-early': () => new Response(new ReadableStream({
    pull: () => new Promise((_, reject) => setTimeout(reject, 10, new Error('secret'))),
  })),
  '/later': (_request, _env, context) => {
    context.waitUntil(new Promise((resolve) => (release = resolve)).then(() => events.push('finished')));
    return new Response('accepted');
  },
  '/later-endless': (request, env, context) => {
    routes['/later'](request, env, context);
    return new Response(new ReadableStream({ start: (controller) => controller.enqueue(Buffer.from('first\n')) }));
  },
  '/release': () => new Response(release()),
  '/throw': async () => {
    void Promise.reject(new Error('forgotten'));
    throw new Error('secret');
  },
  '/wrong': () => ({ body: 'secret' }),
};

export default {
  fetch: (request, env, context) => routes[new URL(request.url).pathname]?.(request, env, context) ?? new Response(),
};
