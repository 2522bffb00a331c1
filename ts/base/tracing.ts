// Publishes trace events through node:diagnostics_channel. docs/how-to/deploy/monitor.md specifies them, and
// ts/adapters/opentelemetry.ts subscribes to them.
//
// A call is traced before it is batched with other calls, because only then is the caller's async context still active.
import { tracingChannel } from 'node:diagnostics_channel';

/**
 * The context object of the `eraft:call` tracing channel, which reports calls to eraft's API. All events of one call
 * receive the same object.
 *
 * @example
 * import { tracingChannel } from 'node:diagnostics_channel';
 *
 * tracingChannel('eraft:call').error.subscribe((context) => {
 *   const { operation, error } = context as TracedCall;
 *   console.warn(`${operation} failed`, error);
 * });
 */
export interface TracedCall {
  /** The kind of object whose method was called. */
  readonly source: 'Client' | 'Store' | 'ReplicatedStateMachine';
  /** The name of the method. A scan reports one call per page. */
  readonly operation: string;
  /** The key of a single-key call, exactly as it was passed: neither validated nor copied. Otherwise undefined. */
  readonly key: unknown;
  /** The reason why the call failed. Set from the `error` event onward. */
  readonly error?: unknown;
}

/**
 * The context object of the `eraft:http` tracing channel, which reports the HTTP requests that a node serves. All
 * events of one request receive the same object.
 *
 * @example
 * import { tracingChannel } from 'node:diagnostics_channel';
 *
 * tracingChannel('eraft:http').asyncStart.subscribe((context) => {
 *   const { method, route, result } = context as TracedRequest;
 *   console.log(method, route, result);
 * });
 */
export interface TracedRequest {
  /** The HTTP method. */
  readonly method: string;
  /** The request path, with any key replaced by `{key}`. Undefined if the path is not part of the API. */
  readonly route: string | undefined;
  /** The W3C Trace Context `traceparent` header, or '' if it is absent. */
  readonly traceparent: string;
  /** The W3C Trace Context `tracestate` header, or '' if it is absent. */
  readonly tracestate: string;
  /** The HTTP status code of the response. Set from the `asyncStart` event onward. */
  readonly result?: number;
}

/**
 * The `source` that an object reports for its calls. Undefined disables tracing, for an internal store that serves many
 * callers at once and so belongs to no single trace.
 */
export type TraceSource = TracedCall['source'] | undefined;

/** The subset of Node's `TracingChannel` that eraft uses. */
export interface TypedTracingChannel<Message> {
  readonly hasSubscribers: boolean;
  tracePromise<T>(fn: () => Promise<T>, message: Message): Promise<T>;
  subscribe(handlers: Handlers<Message>): void;
  unsubscribe(handlers: Handlers<Message>): void;
}

type Handlers<Message> = Record<'start' | 'asyncStart', (message: Message) => void>;

export const CALL_CHANNEL = tracingChannel('eraft:call') as unknown as TypedTracingChannel<TracedCall>;
export const HTTP_CHANNEL = tracingChannel('eraft:http') as unknown as TypedTracingChannel<TracedRequest>;

/**
 * Calls `fn(argument)` and publishes it on `eraft:call`. Allocates nothing if the channel has no subscribers. `fn` must
 * report failure by rejecting, not by throwing.
 */
export function traced<A, T>(
  source: TraceSource,
  operation: string,
  key: unknown,
  fn: (argument: A) => Promise<T>,
  argument?: A,
): Promise<T> {
  if (source === undefined || !CALL_CHANNEL.hasSubscribers) return fn(argument as A);
  // With a closure instead of `bind`, V8 would allocate the captured variables on every call, even an untraced one.
  return CALL_CHANNEL.tracePromise(fn.bind(undefined, argument as A), { source, operation, key });
}
