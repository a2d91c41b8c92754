// The types of Whisp's client for calling functions. Copy this file into a project, where editors and `tsc` find it.
declare module '@whisp/functions' {
    /** Calls other functions. The calling code needs the annotation `provide-api-key`. */
    export const functions: Functions;

    /**
     * A name is `ACTION`, `PACKAGE/ACTION` or `/NAMESPACE/[PACKAGE/]ACTION`. Every method rejects with a
     * {@link CallError}, or with a `TypeError` for an argument of the wrong type or form.
     */
    export interface Functions {
        /** Waits for the function, and returns its result. If it fails, rejects with a {@link FunctionError}. */
        call<T = Record<string, unknown>>(name: string, args?: object, options?: CallOptions): Promise<T>;
        /** Returns the activation ID as soon as the call is durable. */
        start(name: string, args?: object, options?: CallOptions): Promise<string>;
        /** Like `start`, but the call starts later. */
        delay(name: string, args: object, options: DelayOptions): Promise<string>;
        /** Cancels a delayed, queued or running call. Returns false if it has ended otherwise, or is unknown. */
        cancel(activationId: string): Promise<boolean>;
        /** Cancels the function's delayed call with this key. Returns false if none waits. */
        cancelDelayed(name: string, key: string): Promise<boolean>;
    }

    export interface Idempotency {
        /** A repeat with this key starts nothing, so the client can retry after a 503 or a lost connection. */
        idempotencyKey?: string;
    }

    export interface CallOptions extends Idempotency {
        /** The function's calls with this key run one after another. */
        orderingKey?: string;
    }

    export type DelayOptions = Idempotency & ({ seconds: number; at?: never } | { at: Date; seconds?: never }) & {
        /** The call replaces the function's delayed call with this key, if one waits. */
        key?: string;
    };

    export class CallError extends Error {
        constructor(message: string, status: number, details?: { activationId?: string; inDoubt?: boolean });
        /** The HTTP status, or 0 if there was no response or this code has no key. */
        readonly status: number;
        /** The call that the node has named, if any. */
        readonly activationId: string | undefined;
        /** Whether the request may have taken effect nevertheless. */
        readonly inDoubt: boolean;
    }

    /** The function has failed. Its status is 502, or 500 if Whisp is at fault. */
    export class FunctionError extends CallError {
        constructor(message: string, status: number, details: { activationId: string; result: { error?: unknown } });
        readonly activationId: string;
        readonly result: { error?: unknown };
    }
}
