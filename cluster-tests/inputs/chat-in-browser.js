// Opens the chat at each URL of the arguments in Chromium, and checks that a message reaches every page.
const assert = require("node:assert/strict");
const fs = require("node:fs");
const path = require("node:path");
const { chromium } = require("playwright-core");

async function main() {
  const candidates = process.env.PATH.split(path.delimiter).map((directory) => path.join(directory, "chromium"));
  const browser = await chromium.launch({ executablePath: candidates.find((file) => fs.existsSync(file)) });
  try {
    const pages = [];
    for (const url of process.argv.slice(2)) {
      const page = await browser.newPage();
      page.setDefaultTimeout(120_000);
      await page.goto(url);
      // Socket.IO begins with long polling, and then upgrades the same session.
      await page.waitForFunction("socket.io.engine?.transport.name === 'websocket'");
      pages.push(page);
    }
    await pages[0].fill("input", "hello from the first node");
    await pages[0].press("input", "Enter");
    for (const page of pages) assert.equal(await page.textContent("li"), "hello from the first node");
  } finally {
    await browser.close();
  }
}

main();
