const assert = require('node:assert/strict');

/** Creates what the pages show. `input` is that of tests/it/dashboard/browser/attention.rs. */
exports.fixturesOf = ({ api, until, input }) => {
  const annotated = (annotations) => Object.entries(annotations).map(([key, value]) => ({ key, value }));
  async function feed(trigger, action, parameters) {
    await api('PUT', `triggers/${trigger}`, { annotations: annotated({ feed: `/whisk.system/${action}` }) });
    const body = { lifecycleEvent: 'CREATE', triggerName: `/_/${trigger}`, ...parameters };
    const { response } = await api('POST', `../whisk.system/actions/${action}?blocking=true`, body);
    assert.ok(response.success, JSON.stringify(response));
  }
  const rollout = (app, state) => until(async () => assert.equal((await api('GET', `rollouts/${app}`)).state, state));
  return {
    rollout,
    /** A function that logs one line and returns `result`. */
    putFunction(name, result, annotations = {}) {
      const code = `function main() { console.log('${name} ran'); return ${JSON.stringify(result)}; }`;
      const body = { exec: { kind: 'nodejs:default', code }, annotations: annotated(annotations) };
      return api('PUT', `actions/${name}?overwrite=true`, body);
    },
    /** Its next fire is on a leap day. */
    async schedule(trigger, action) {
      await feed(trigger, 'alarms/alarm', { cron: '0 3 29 feb *' });
      await api('PUT', `rules/on-${trigger}`, { trigger: `/_/${trigger}`, action: `/_/${action}` });
    },
    build(name, command) {
      const exec = { kind: 'nodejs:default', code: input.archive };
      return api('PUT', `actions/${name}?overwrite=true`, {
        exec,
        annotations: annotated({ 'whisp-build': { command } }),
      });
    },
    /** The app `shop`, whose schedule `report` fails. It does not start with the variable `BROKEN`. */
    async deployShop() {
      await api('PUT', 'secrets/PASSWORD', { value: 'correct' });
      await api('PUT', 'actions/shop?rollout=true&commit=0123456789abcdef-dirty', input.app);
      await rollout('shop', 'succeeded');
      await api('PUT', 'hosts/shop', { action: 'shop' });
      await api('PUT', 'schedules/shop?name=report', { cron: '0 3 29 feb *', command: 'exit 5' });
    },
  };
};
