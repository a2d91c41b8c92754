// The GET handler of floors/app.mjs as a Worker.

export default {
  /** @returns {Response} */
  fetch() {
    return new Response(JSON.stringify({ ok: true }), { headers: { 'Content-Type': 'application/json' } });
  },
};
