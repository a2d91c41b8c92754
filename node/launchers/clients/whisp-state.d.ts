// The types of Whisp's state client. Copy this file into a project, where editors and `tsc` find it.
declare module '@whisp/state' {
    /** The key-value store of the namespace in which this code runs. */
    export const state: State;

    /**
     * A key has 1 to 1,024 letters, digits, `-`, `_` or `.`. Every method rejects with a {@link StateError}, or with a
     * `TypeError` for an argument of the wrong type.
     */
    export interface State {
        /** The value as UTF-8 text, or `undefined` if the key is absent. */
        get(key: string): Promise<string | undefined>;
        getBytes(key: string): Promise<Uint8Array | undefined>;
        getJson<T = unknown>(key: string): Promise<T | undefined>;
        /** The value with its ETag and expiry. */
        getEntry(key: string): Promise<Entry | undefined>;
        /** Returns the new ETag. */
        put(key: string, value: string | Uint8Array, options?: Expiry & Condition): Promise<string>;
        putJson(key: string, value: unknown, options?: Expiry & Condition): Promise<string>;
        /** Returns whether the key existed. */
        delete(key: string, options?: Condition): Promise<boolean>;
        /** Adds `by`, 1 by default, and returns the sum. An absent key counts as 0, and only such a key gets `ttl`. */
        increment(key: string, by?: number, options?: Expiry & Condition): Promise<number>;
        /**
         * Replaces a JSON value with what `change` makes of it, and returns that. If another write comes between,
         * `change` is called again, up to 50 times in all. Without `ttl`, the key keeps its expiry.
         */
        update<T>(key: string, change: (value: T | undefined) => T | Promise<T>, options?: Expiry): Promise<T>;
        /** The keys that begin with `prefix`, in order. They are read page by page, so this is not a snapshot. */
        list(prefix?: string): AsyncIterableIterator<string>;
        /** Applies up to 32 operations on distinct keys, all or none. */
        batch(operations: readonly Operation[]): Promise<BatchResult>;
    }

    export interface Entry {
        readonly bytes: Uint8Array;
        /** Throws unless the value is UTF-8. */
        readonly text: string;
        readonly etag: string;
        /** `undefined` if the key does not expire. */
        readonly expires: Date | undefined;
    }

    export interface Expiry {
        /** Whole seconds until the key expires. Without it, the key never does. */
        ttl?: number;
    }

    /** At most one. `undefined` is refused, so that the ETag of an absent key cannot make a write unconditional. */
    export interface Condition {
        /** The ETag that the key must have, or `'*'` if it only has to exist. */
        ifMatch?: string;
        /** `'*'` if the key must be absent, or an ETag that it must not have. */
        ifNoneMatch?: string;
    }

    export type Operation = { key: string } & Condition & (
        | ({ op: 'put'; value: string | Uint8Array } & Expiry)
        | ({ op: 'increment'; by?: number } & Expiry)
        | { op: 'delete' | 'check' }
    );

    export interface BatchResult {
        /** The ETag of every key that was written. */
        etag: string;
        /** How many of the deleted keys existed. */
        deleted: number;
        /** The sums of the increments, in order. */
        values: number[];
    }

    export class StateError extends Error {
        constructor(message: string, status: number, inDoubt?: boolean);
        /** The HTTP status, or 0 if there was no response or this code has no access to state. */
        readonly status: number;
        /** Whether this was a write that may have been applied nevertheless. */
        readonly inDoubt: boolean;
    }

    /** A condition did not hold, so nothing was written. Its status is 412. */
    export class ConditionFailedError extends StateError {}
}
