// Runs one browser test of the dashboard in Chromium. A test fails on any CSP violation, uncaught exception, console
// error, native dialog, cookie or request to another origin, and on a clipped control wherever it calls `screenshot`.
//
//   require('./harness').run(async ({ page, open, api, until, screenshot, input }) => { ... });
//
// tests/it/dashboard/browser.rs sets the variables below. To run a script by hand, set them yourself, with
// playwright-core in NODE_PATH.
//
//   DASHBOARD_URL          the node's `dashboard_url`
//   DASHBOARD_KEY          a namespace key
//   DASHBOARD_INPUT        optional JSON for the script; the browser may also visit its origin `provider`
//   DASHBOARD_SCREENSHOTS  optional directory; `screenshot` saves nothing without it
//   DASHBOARD_DIST         optional output of ui/build.mjs, served in place of the embedded files
/* global document */
const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');
const { chromium } = require('playwright-core');
const { clippedOn } = require('./clipping');

// Generous, because tests share the machine with debug builds of other nodes.
const TIMEOUT_MS = 60_000;
const POLL_INTERVAL_MS = 100;
const {
  DASHBOARD_URL: url,
  DASHBOARD_KEY: key,
  DASHBOARD_SCREENSHOTS: screenshots,
  DASHBOARD_DIST: dist,
} = process.env;
const input = JSON.parse(process.env.DASHBOARD_INPUT ?? '{}');

function findChromium() {
  const candidates = process.env.PATH.split(path.delimiter).map((directory) => path.join(directory, 'chromium'));
  return candidates.find((file) => fs.existsSync(file)) ?? assert.fail('chromium is not in PATH');
}

/** Polls until `probe` returns without throwing. Use it in place of `page.waitForFunction`, which needs `eval`. */
async function until(probe) {
  const deadline = Date.now() + TIMEOUT_MS;
  for (;;) {
    try {
      return await probe();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
    await sleep(POLL_INTERVAL_MS);
  }
}

/** Calls the REST API from outside the browser. A `route` without a leading slash is below the key's namespace. */
async function api(method, route, body) {
  const response = await fetch(new URL(route, new URL('/api/v1/namespaces/_/', url)), {
    method,
    headers: { Authorization: `Basic ${btoa(key)}`, 'Content-Type': 'application/json' },
    body: JSON.stringify(body),
  });
  const text = await response.text();
  // A blocking invocation that fails answers 502.
  assert.ok(response.ok || (response.status === 502 && text.includes('"activationId"')), `${method} ${route}: ${text}`);
  return response.headers.get('content-type')?.includes('json') ? JSON.parse(text) : text;
}

/** Returns the list to which everything that no page may do is added. */
async function collectProblems(context) {
  const problems = [];
  await context.exposeFunction('reportViolation', (text) => problems.push(`CSP violation: ${text}`));
  await context.addInitScript(() => {
    document.addEventListener('securitypolicyviolation', ({ violatedDirective, blockedURI, sample }) =>
      globalThis.reportViolation(`${violatedDirective} ${blockedURI} ${sample}`),
    );
  });
  context.on('weberror', (error) => problems.push(`uncaught exception: ${error.error().stack}`));
  context.on('console', (message) => {
    // Chromium logs every error status, including those that a page handles.
    const isError = message.type() === 'error' && !message.text().startsWith('Failed to load resource');
    if (isError) problems.push(`console error: ${message.text()}`);
  });
  context.on('dialog', (dialog) => {
    // An editor may ask before it discards changes.
    if (dialog.type() === 'beforeunload') return dialog.accept();
    problems.push(`native dialog: ${dialog.message()}`);
    return dialog.dismiss();
  });
  context.on('request', (request) => {
    const target = new URL(request.url());
    const isAllowed = target.protocol === 'data:' || [new URL(url).origin, input.provider].includes(target.origin);
    if (!isAllowed) problems.push(`request to ${target}`);
  });
  context.on('response', (response) => {
    if (response.url().startsWith(url) && response.status() >= 400) problems.push(`missing file: ${response.url()}`);
  });
  return problems;
}

async function serveDist(context) {
  const policy = (await fetch(url)).headers.get('content-security-policy');
  await context.route(`${url}**`, (route) => {
    const file = path.join(
      dist,
      new URL(route.request().url()).pathname.slice(new URL(url).pathname.length) || 'index.html',
    );
    if (!fs.existsSync(file)) return route.continue();
    return route.fulfill({ path: file, headers: { 'content-security-policy': policy } });
  });
}

async function saveScreenshot(page, name) {
  if (!screenshots) return;
  const file = path.join(screenshots, `${name}.png`);
  await page.screenshot({ path: file, fullPage: true, animations: 'disabled', caret: 'initial' });
}

function toolsFor(page, problems) {
  return {
    page,
    url,
    key,
    api,
    until,
    input,
    /** Goes to a route such as `/actions`. */
    open: (route = '/') => page.goto(`${url}#${route}`),
    /** Looks for clipped controls, and saves NAME-WIDTH.png, NAME-light.png and NAME-dark.png. */
    async screenshot(name) {
      const clipped = await clippedOn(page, (width) => saveScreenshot(page, `${name}-${width}`));
      problems.push(...clipped.map((text) => `${name}: ${text}`));
      for (const colorScheme of screenshots ? ['dark', 'light'] : []) {
        await page.emulateMedia({ colorScheme });
        await saveScreenshot(page, `${name}-${colorScheme}`);
      }
    },
  };
}

async function browse(test) {
  const browser = await chromium.launch({
    executablePath: findChromium(),
    args: ['--no-proxy-server', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1'],
  });
  try {
    const context = await browser.newContext({
      viewport: { width: 1360, height: 860 },
      ignoreHTTPSErrors: Boolean(input.provider),
      locale: 'en-US',
      timezoneId: 'UTC',
    });
    context.setDefaultTimeout(TIMEOUT_MS);
    const problems = await collectProblems(context);
    if (dist) await serveDist(context);
    // Shown only if the test fails. The page itself cannot tell why a request failed.
    context.on('requestfailed', (request) => console.error(`${request.url()}: ${request.failure()?.errorText}`));
    const page = await context.newPage();
    try {
      await test(toolsFor(page, problems));
    } catch (error) {
      console.error(
        `problems: ${problems.join('\n')}\n${page.url()} shows:\n${await page.locator('body').innerText()}`,
      );
      throw error;
    }
    assert.deepEqual(await context.cookies(), []);
    assert.deepEqual(problems, []);
  } finally {
    await browser.close();
  }
}

exports.run = (test) =>
  browse(test).catch((error) => {
    console.error(error);
    process.exitCode = 1;
  });
