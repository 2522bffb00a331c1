// The entry point `eraft/opentelemetry`: creates spans from the events that eraft publishes on
// node:diagnostics_channel. Requires the package @opentelemetry/api.
import {
  propagation,
  ROOT_CONTEXT,
  type Span,
  SpanKind,
  SpanStatusCode,
  type Tracer,
  type TracerProvider,
  trace,
} from '@opentelemetry/api';
import { EraftError } from '../base/errors.js';
import { demandKnownOptions } from '../base/known-options.js';
import { CALLS, REQUESTS, type TracedCall, type TracedRequest, type Tracing } from '../base/tracing.js';
import { VERSION } from '../base/version.js';

/** Options for {@link instrument}. */
export interface InstrumentOptions {
  /** The provider that creates the tracer. Default: the global provider. */
  readonly tracerProvider?: TracerProvider | undefined;
  /**
   * Adds keys and error messages, which may contain keys, to spans. Default: false, because a key can be a secret such
   * as a session id.
   */
  readonly keys?: boolean | undefined;
}

const KEY_LENGTH_MAX = 256;
const METHODS: ReadonlySet<string> = new Set(['GET', 'HEAD', 'PUT', 'POST', 'DELETE', 'OPTIONS', 'PATCH']);

/**
 * Enables tracing in this thread. Each call on a `Client`, `Store` or `ReplicatedStateMachine` becomes a child of the
 * span that is active where the call is made. Each HTTP request that eraft serves becomes a child of its `traceparent`
 * header. Call it once, before or after opening stores.
 *
 * @returns A function that disables tracing. Spans that have already started are still ended.
 * @example
 * const disable = instrument({ keys: true });
 */
export function instrument(options: InstrumentOptions = {}): () => void {
  demandKnownOptions('instrument', options, '', { '': ['tracerProvider', 'keys'] });
  const { tracerProvider = trace, keys = false } = options;
  const tracer = tracerProvider.getTracer('eraft', VERSION);
  const stops = [
    follow(
      CALLS,
      (call) => startCall(tracer, call, keys),
      (span, call) => settleCall(span, call, keys),
    ),
    follow(REQUESTS, (request) => startRequest(tracer, request), settleRequest),
  ];
  return () => {
    for (const stop of stops) stop();
  };
}

function follow<M>(
  channel: Tracing<M>,
  start: (message: M) => Span,
  settle: (span: Span, message: M) => void,
): () => void {
  const open = new Map<M, Span>();
  let isOn = true;
  const leaveWhenDone = (): void => {
    if (!isOn && open.size === 0) channel.unsubscribe(handlers);
  };
  const handlers = {
    start(message: M): void {
      if (isOn) open.set(message, start(message));
    },
    asyncStart(message: M): void {
      const span = open.get(message);
      if (span === undefined) return;
      open.delete(message);
      settle(span, message);
      span.end();
      leaveWhenDone();
    },
  };
  channel.subscribe(handlers);
  return () => {
    isOn = false;
    leaveWhenDone();
  };
}

function startCall(tracer: Tracer, { source, operation, key }: TracedCall, keys: boolean): Span {
  const kind = source === 'Client' ? SpanKind.CLIENT : SpanKind.INTERNAL;
  const attributes = { 'db.system.name': 'eraft', 'db.operation.name': operation };
  const span = tracer.startSpan(`eraft ${operation}`, { kind, attributes });
  if (keys && (typeof key === 'string' || key instanceof Uint8Array))
    span.setAttribute('eraft.key', Buffer.from(key.slice(0, KEY_LENGTH_MAX)).toString());
  return span;
}

function settleCall(span: Span, call: TracedCall, keys: boolean): void {
  if (!('error' in call)) return;
  const { error } = call;
  span.setStatus({ code: SpanStatusCode.ERROR, ...(keys && error instanceof Error && { message: error.message }) });
  if (!EraftError.is(error)) span.setAttribute('error.type', error instanceof Error ? error.name : '_OTHER');
  else span.setAttributes({ 'error.type': error.code, ...(error.outcome && { 'eraft.outcome': error.outcome }) });
}

function startRequest(tracer: Tracer, { method, route, traceparent, tracestate }: TracedRequest): Span {
  // Do not use the active context: it is the one in which the server started listening.
  const parent = propagation.extract(ROOT_CONTEXT, { traceparent, tracestate });
  const isKnown = METHODS.has(method);
  const attributes = { 'http.request.method': isKnown ? method : '_OTHER', ...(route && { 'http.route': route }) };
  const name = `${isKnown ? method : 'HTTP'} ${route ?? ''}`.trimEnd();
  return tracer.startSpan(name, { kind: SpanKind.SERVER, attributes }, parent);
}

function settleRequest(span: Span, { result: status = 500 }: TracedRequest): void {
  span.setAttribute('http.response.status_code', status);
  if (status >= 500) span.setAttribute('error.type', String(status)).setStatus({ code: SpanStatusCode.ERROR });
}
