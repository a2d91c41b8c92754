import { randomBytes } from 'node:crypto';
import { ConditionFailedError, state } from '@whisp/state';

const CODE = /^[\w-]{1,32}$/;
const MAX_URL_LENGTH = 2048;

/**
 * @param {number} status
 * @param {string} line
 */
const reply = (status, line) => new Response(`${line}\n`, { status });

/**
 * @param {Request} request its body is the long URL
 * @param {string} code
 */
async function create(request, code) {
  const target = parseTarget(await request.text());
  if (target === undefined) return reply(400, 'Send an http or https URL.');
  try {
    // Of two requests for the same code, on any nodes, only one succeeds.
    await state.put(`link.${code}`, target, { ifNoneMatch: '*' });
  } catch (error) {
    if (error instanceof ConditionFailedError) return reply(409, `The code ${code} is taken.`);
    throw error;
  }
  return reply(201, new URL(`/${code}`, request.url).href);
}

/** @param {string} text */
function parseTarget(text) {
  try {
    const { protocol, href } = new URL(text);
    return ['http:', 'https:'].includes(protocol) && href.length <= MAX_URL_LENGTH ? href : undefined;
  } catch {
    return undefined;
  }
}

/** @param {string} code */
async function follow(code) {
  const target = await state.get(`link.${code}`);
  if (target === undefined) return reply(404, 'No such link.');
  await state.increment(`visits.${code}`);
  return Response.redirect(target, 302);
}

async function list() {
  const links = [];
  for await (const key of state.list('link.')) {
    const code = key.slice('link.'.length);
    const [url, visits = 0] = await Promise.all([state.get(key), state.getJson(`visits.${code}`)]);
    links.push({ code, url, visits });
  }
  return Response.json(links);
}

export default {
  /** @param {Request} request */
  async fetch(request) {
    const code = new URL(request.url).pathname.slice(1);
    if (code !== '' && !CODE.test(code)) return reply(404, 'A code has up to 32 letters, digits, - or _.');
    if (request.method === 'POST') return create(request, code || randomBytes(6).toString('base64url'));
    if (request.method === 'GET') return code === '' ? list() : follow(code);
    return new Response(null, { status: 405, headers: { allow: 'GET, POST' } });
  },
};
