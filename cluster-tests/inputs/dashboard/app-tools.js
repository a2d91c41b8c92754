const assert = require('node:assert/strict');
const http = require('node:http');
const { controlsOf } = require('./controls');
const { cutOff, onPhone } = require('./phone');

/** Shorthands for the pages of apps. The API listens on `input.port`. */
exports.appToolsOf = (tools) => {
  const { page, until, input } = tools;
  return {
    tab: (name) => page.getByRole('tab', { name }).click(),
    shows: (expected) =>
      until(async () => assert.deepEqual(await page.locator('.log-text').allTextContents(), expected)),
    /** Resolves to the status of the app's response. */
    visit: (path, host = 'shop') =>
      new Promise((resolve, reject) => {
        const options = { host: '127.0.0.1', port: input.port, path, headers: { host: `${host}.localhost` } };
        http.get(options, (response) => resolve(response.resume().statusCode)).on('error', reject);
      }),
    async reviewAll(name) {
      await controlsOf(tools).review(name);
      await onPhone(tools, async () => {
        assert.deepEqual(await cutOff(page.locator('.table-scroller, .logs')), [], name);
      });
    },
  };
};
