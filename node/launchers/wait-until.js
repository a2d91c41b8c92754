// Tells the node how long a request's `waitUntil` keeps the container busy.
//
// A response that may be followed by work has the header `x-whisp-wait-until: ID`. After its body, the node sends a
// request with that header, which is answered with 204 once the work has settled. If the connection closes before
// that, the node asks on another one about the ID `abandoned`.
const { IDLE_TIMEOUT_MS, delayExit, report } = require('./app-server.js');

const HEADER = 'x-whisp-wait-until';
const ABANDONED = 'abandoned';
// The node's question may overtake the end of the connection that it is about.
const CLOSE_DELAY_MS = 50;

/** @type {Map<string, Work>} what the node has been told of and has not asked about */
const announced = new Map();
/** @type {Set<Work>} what has not settled, and nobody has asked about */
const unclaimed = new Set();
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
    #socket;

    /** @param {import('net').Socket} socket that of the request */
    constructor(socket) {
        this.#socket = socket;
        unclaimed.add(this);
    }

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
        if (this.#promises > 0 && unclaimed.has(this)) this.#expiry = setTimeout(() => this.#forget(), IDLE_TIMEOUT_MS).unref();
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
        unclaimed.delete(this);
        clearTimeout(this.#expiry);
    }

    /**
     * Answers the node's request about `id`.
     *
     * @param {string} id
     * @param {import('http').ServerResponse} response
     */
    static answer(id, response) {
        void Work.#settled(id).then(() => response.writeHead(204).end());
    }

    /** @param {string} id */
    static async #settled(id) {
        if (id === ABANDONED && unclaimed.size > 0) await new Promise((resolve) => setTimeout(resolve, CLOSE_DELAY_MS));
        const all = id === ABANDONED ? [...unclaimed].filter((work) => !work.#socket.readable) : [announced.get(id)];
        await Promise.all(all.map((work) => new Promise((resolve) => {
            if (work === undefined) return resolve(undefined);
            work.#forget();
            work.onSettled(() => resolve(undefined));
        })));
    }
}

module.exports = { HEADER, Work };
