// A Restate service and a virtual object whose handler does nothing. `count.sock` responds with how often it has run.
// Usage: node restate-service.cjs SDK_DIRECTORY
const http = require('http');
const http2 = require('http2');

// The SDK needs this function of Node.js 22, and both systems must run on the same version.
if (!('withResolvers' in Promise)) {
  /** @returns {object} */
  const withResolvers = () => {
    const resolvers = {};
    const promise = new Promise((resolve, reject) => Object.assign(resolvers, { resolve, reject }));
    return { ...resolvers, promise };
  };
  Object.assign(Promise, { withResolvers });
}

const restate = require(process.argv[2]);

let executions = 0;

/** @returns {Promise<{ ok: boolean }>} */
const run = async () => {
  executions += 1;
  return { ok: true };
};

const services = [
  restate.service({ name: 'noop', handlers: { run } }),
  // An object's handlers are exclusive by default: the calls of one key run one at a time, in order.
  restate.object({ name: 'keyed', handlers: { run } }),
];
http2.createServer(restate.createEndpointHandler({ services })).listen(9080, '127.0.0.1');
http.createServer((_request, response) => response.end(String(executions))).listen('count.sock');
