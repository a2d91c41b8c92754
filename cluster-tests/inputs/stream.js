// A web action that streams the body named by `mode`. `stream.py` has the same modes, except for the kinds of source.
const { Readable } = require('stream');

const BLOCK = 64 << 10;
/** @type {() => Promise<void>} defined by the test */
const waitAtGate = () => eval('gate')();

/** @type {Record<string, (count: number) => unknown>} */
const bodies = {
  async *events() {
    yield 'data: é\n\n';
    await waitAtGate();
    yield '';
    yield Buffer.from('data: 2\n\n');
  },
  // Block N is filled with the byte N.
  async *blocks(count) {
    let produced = 0;
    try {
      while (produced < count) yield Buffer.alloc(BLOCK, produced++ % 256);
    } finally {
      console.log(`closed after ${produced}`);
    }
  },
  *words() {
    yield* ['one ', 'two'];
  },
  async *fail() {
    yield 'partial';
    throw new Error('it failed');
  },
  async *number() {
    yield 'partial';
    yield 7;
  },
  async *exit() {
    yield 'partial';
    process.exit(0);
  },
  async *hang() {
    yield 'partial';
    await new Promise(() => {});
  },
  // These two go silent after their first chunk.
  readable() {
    const stream = new Readable({ read() {} }).on('close', () => console.log('closed after 1'));
    stream.push('partial');
    return stream;
  },
  web: () =>
    new ReadableStream({
      start: (controller) => controller.enqueue(new TextEncoder().encode('partial')),
      cancel: () => console.log('closed after 1'),
    }),
  readableWords: () => Readable.from(['one ', 'two']),
  webWords: () => new Blob(['one ', 'two']).stream(),
};

/**
 * @param {{mode: string, count?: string, type?: string, status?: string, header?: string}} params
 * @returns {object}
 */
function main({ mode, count = '0', type = 'text/plain', status = '200', header = 'set' }) {
  return { statusCode: status, headers: { 'Content-Type': type, 'X-Test': header }, body: bodies[mode](Number(count)) };
}
