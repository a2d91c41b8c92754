// Shared by the test programs that use the npm client, directly or through another library.
'use strict';

const assert = require('node:assert/strict');
const { setTimeout: sleep } = require('node:timers/promises');

/** Polls for an activation record, which is stored after the response is sent. */
async function record(ow, id) {
  const deadline = Date.now() + 60_000;
  for (;;) {
    try {
      return await ow.activations.get(id);
    } catch (error) {
      if (error.statusCode !== 404 || Date.now() > deadline) throw error;
      await sleep(50);
    }
  }
}

/** What each rule did in the fire `id`, sorted by rule, with the action's `result` if it ran. */
async function ruleOutcomes(ow, id) {
  const outcomes = (await record(ow, id)).logs.map((line) => JSON.parse(line));
  for (const outcome of outcomes) {
    if (outcome.success) outcome.result = (await record(ow, outcome.activationId)).response.result;
    delete outcome.activationId;
  }
  return outcomes.sort((a, b) => a.rule.localeCompare(b.rule));
}

function fails(promise, statusCode, text) {
  return assert.rejects(promise, (error) => {
    assert.equal(error.statusCode, statusCode, error.message);
    assert.match(error.message, text);
    return true;
  });
}

const annotation = (entity, key) => entity.annotations.find((entry) => entry.key === key)?.value;
const names = (entities) => entities.map((entity) => entity.name).sort();

/** Runs the parts in order and prints the name of each one that passes. A rejection ends the process with status 1. */
async function run(...parts) {
  for (const part of parts) {
    await part();
    console.log(part.name);
  }
}

module.exports = { annotation, fails, names, record, ruleOutcomes, run };
