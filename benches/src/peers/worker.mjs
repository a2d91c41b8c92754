// The function of the bare servers as a Worker.

/**
 * @param {unknown} _params
 * @returns {{ ok: boolean }}
 */
const main = (_params) => ({ ok: true });

export default {
  /**
   * @param {Request} request
   * @returns {Promise<Response>}
   */
  async fetch(request) {
    const { value } = /** @type {{ value: unknown }} */ (await request.json());
    return new Response(JSON.stringify(main(value)), { headers: { 'Content-Type': 'application/json' } });
  },
};
