const FORM = '<form method="post"><label>Name <input name="name"></label> <button>Sign up</button></form>';

/**
 * Serves the form on GET and handles it on POST. The fields of a submitted form arrive as parameters.
 * @param {{__ow_method: string, event: string, name?: unknown}} params
 * @returns {{statusCode: number, headers: Record<string, string>, body: string}}
 */
function main({ __ow_method: method, event, name }) {
  /** @type {(statusCode: number, content: string) => ReturnType<typeof main>} */
  const page = (statusCode, content) => ({
    statusCode,
    headers: { 'Content-Type': 'text/html' },
    body: `<!doctype html><title>${escapeHtml(event)}</title>\n${content}`,
  });
  if (method !== 'post') return page(200, FORM);
  if (typeof name !== 'string' || name.trim() === '') return page(422, `<p>Please enter your name.</p>\n${FORM}`);
  return page(200, `<p>See you there, ${escapeHtml(name.trim())}!</p>`);
}

/**
 * @param {string} text
 * @returns {string}
 */
function escapeHtml(text) {
  return text.replace(/[&<>"']/g, (character) => `&#${character.charCodeAt(0)};`);
}
