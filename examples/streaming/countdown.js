const { setTimeout: sleep } = require('timers/promises');

/**
 * Counts down as server-sent events, which a browser reads with `EventSource`.
 * @param {{from?: string | number}} params
 * @returns {{headers: Record<string, string>, body: AsyncGenerator<string>}}
 */
function main({ from = 10 }) {
  return { headers: { 'Content-Type': 'text/event-stream', 'Cache-Control': 'no-store' }, body: count(Number(from)) };
}

/**
 * @param {number} from
 * @returns {AsyncGenerator<string>}
 */
async function* count(from) {
  let left = from;
  try {
    for (; left > 0; left--) {
      yield `data: ${left}\n\n`;
      await sleep(300);
    }
    yield 'event: done\ndata: liftoff\n\n';
  } finally {
    // This also runs if the client disconnects.
    console.log(`stopped at ${left}`);
  }
}
