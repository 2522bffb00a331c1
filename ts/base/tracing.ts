// What eraft tells tracers, through node:diagnostics_channel. docs/monitoring.md is the contract; ts/adapters/opentelemetry.ts listens.
//
// A call is traced where it is made, before it joins a batch: only there is the asynchronous context that of its caller.
import { tracingChannel } from 'node:diagnostics_channel';
import type { Bytes } from './bytes.js';

/** What the subscribers of `eraft:call` get: the same object for all events of a call. */
export interface TracedCall {
  /** The class whose method was called. */
  readonly source: 'Client' | 'Store' | 'Replica';
  /** The name of the method. A scan is one call for each page. */
  readonly operation: string;
  /** Of a call for one key: as it was given, not yet checked and not copied. */
  readonly key: Bytes | undefined;
  /** From the event `error` on. */
  readonly error?: unknown;
}

/** What the subscribers of `eraft:http` get: the same object for all events of a request. */
export interface TracedRequest {
  readonly method: string;
  /** The path, with `{key}` in the place of a key; undefined for a path that is no part of the API. */
  readonly route: string | undefined;
  /** The headers of W3C Trace Context; '' where there is none. */
  readonly traceparent: string;
  readonly tracestate: string;
  /** The status of the answer, from the event `asyncStart` on. */
  readonly result?: number;
}

/** undefined: a store that eraft uses for itself. It works for many callers at once, so its calls belong to no trace. */
export type TraceSource = TracedCall['source'] | undefined;

/** Node's TracingChannel, as far as it is used here. */
export interface Tracing<Message> {
  readonly hasSubscribers: boolean;
  tracePromise<T>(work: () => Promise<T>, message: Message): Promise<T>;
  subscribe(handlers: Handlers<Message>): void;
  unsubscribe(handlers: Handlers<Message>): void;
}

type Handlers<Message> = Record<'start' | 'asyncStart', (message: Message) => void>;

export const CALLS = tracingChannel('eraft:call') as unknown as Tracing<TracedCall>;
export const REQUESTS = tracingChannel('eraft:http') as unknown as Tracing<TracedRequest>;

/** `work(argument)`, told to whoever listens. While nobody does, it makes no object and no promise. `work` rejects, it never throws. */
export function traced<A, T>(
  source: TraceSource,
  operation: string,
  key: Bytes | undefined,
  work: (argument: A) => Promise<T>,
  argument?: A,
): Promise<T> {
  if (source === undefined || !CALLS.hasSubscribers) return work(argument as A);
  // A closure in the place of `bind` would have V8 allocate its variables for every call.
  return CALLS.tracePromise(work.bind(undefined, argument as A), { source, operation, key });
}
