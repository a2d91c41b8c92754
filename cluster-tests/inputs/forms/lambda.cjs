// Lambda handlers. `/return` returns its body, and other paths the event and the context.
exports.handler = async (event, context) => {
  if (event.rawPath === '/throw') throw new Error('secret');
  if (event.rawPath === '/return') return JSON.parse(event.body);
  const { functionName: name, memoryLimitInMB: memory, awsRequestId: id } = context;
  return { event, name, memory, id, remaining: context.getRemainingTimeInMillis() };
};

exports.withCallback = (event, _context, callback) =>
  setTimeout(() => (event.rawPath === '/throw' ? callback(new Error('secret')) : callback(null, 'called back')));

exports.logging = async (event, context) => {
  await new Promise(setImmediate);
  console.debug('detail');
  console.info('paid %s', context.functionVersion);
  console.fatal('failed', new RangeError('cause'));
  console.error(`end of ${context.awsRequestId}`);
  return context.awsRequestId;
};
