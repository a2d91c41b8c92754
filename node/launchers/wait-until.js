// Tells the node how long a request's `waitUntil` keeps the container busy.
//
// A response that may be followed by work has the header `x-whisp-wait-until: ID`. After its body, the node sends a
// request with that header, which is answered with 204 once the work has settled.
const { IDLE_TIMEOUT_MS, delayExit, report } = require('./app-server.js');

const HEADER = 'x-whisp-wait-until';

/** @type {Map<string, Work>} what the node has been told of and has not asked about */
const announced = new Map();
let lastId = 0;

/** The response to one request, and the promises that its handler passed to `waitUntil`. */
class Work {
    #promises = 0;
    #isResponding = true;
    #id = '';
    /** @type {NodeJS.Timeout | undefined} */
    #expiry;
    /** @type {(() => void)[]} */
    #listeners = [];

    /** @param {unknown} promise */
    waitUntil = (promise) => {
        const allowExit = delayExit();
        this.#promises += 1;
        void Promise.resolve(promise).catch((error) => report('A promise of waitUntil failed:', error)).then(() => {
            this.#promises -= 1;
            this.#settle();
            allowExit();
        });
    };

    /**
     * Adds the header to a response's `headers` if there is work, or may yet be.
     *
     * @param {import('http').OutgoingHttpHeaders} headers
     * @param {boolean} isStreaming the body is unfinished, and its source may still call `waitUntil`
     */
    announce(headers, isStreaming) {
        if (this.#promises > 0 || isStreaming) {
            this.#id ||= String(++lastId);
            announced.set(this.#id, this);
            headers[HEADER] = this.#id;
        }
        return headers;
    }

    /** The response has ended or was abandoned. */
    responded() {
        this.#isResponding = false;
        // A promise may never settle, and the node may never ask.
        if (announced.has(this.#id)) this.#expiry = setTimeout(() => this.#forget(), IDLE_TIMEOUT_MS).unref();
        this.#settle();
    }

    /** @param {() => void} listener called when the response and all promises are done; add it before that */
    onSettled(listener) {
        this.#listeners.push(listener);
    }

    #settle() {
        if (this.#isResponding || this.#promises > 0) return;
        this.#forget();
        for (const listener of this.#listeners.splice(0)) listener();
    }

    #forget() {
        announced.delete(this.#id);
        clearTimeout(this.#expiry);
    }

    /**
     * Answers the node's request about `id`.
     *
     * @param {string} id
     * @param {import('http').ServerResponse} response
     */
    static answer(id, response) {
        const done = () => void response.writeHead(204).end();
        const work = announced.get(id);
        if (work === undefined) return done();
        work.#forget();
        work.onSettled(done);
    }
}

module.exports = { HEADER, Work };
