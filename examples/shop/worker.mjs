// A worker runs all the time and gets no requests. This one only logs, where a real one would take jobs from a queue.
const INTERVAL_MS = 60_000;

console.log('the worker has started');
setInterval(() => console.log('the worker is still running'), INTERVAL_MS);
