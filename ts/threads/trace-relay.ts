// Passes a worker's `eraft:http` events to its parent, because each thread has its own channels.
import { setTimeout } from '../base/timers.js';
import { HTTP_CHANNEL, type TracedRequest } from '../base/tracing.js';
import { type ThreadLink, UNREAD_MESSAGES_MAX } from './link.js';

const PAUSE_MS = 1_000;
/** Traces stop well before the link is congested, so that they do not displace log lines. */
const UNREAD_TRACES_MAX = UNREAD_MESSAGES_MAX / 4;

/** The parent's methods. */
export interface TraceMethods {
  /** Returns false if the parent has no subscriber. */
  startTrace(id: number, request: TracedRequest): boolean;
  endTrace(id: number, status: number | undefined): void;
}

/**
 * Runs in the worker, and sends its events to the parent. A channel does not announce new subscribers, so the worker
 * has to poll: if the parent had no subscriber for an event, the worker sends nothing for `PAUSE_MS`, and then tries
 * again.
 */
export function sendTraces(link: Pick<ThreadLink<TraceMethods>, 'call' | 'notify' | 'unreadMessages'>): void {
  const ids = new WeakMap<TracedRequest, number>();
  let lastId = 0;
  let isPaused = false;
  const onStarted = (hasSubscribers: boolean): void => {
    if (hasSubscribers || isPaused) return;
    isPaused = true;
    setTimeout(() => {
      isPaused = false;
    }, PAUSE_MS).unref();
  };
  HTTP_CHANNEL.subscribe({
    start: (request) => {
      if (isPaused || link.unreadMessages >= UNREAD_TRACES_MAX) return;
      ids.set(request, ++lastId);
      link.call('startTrace', lastId, request).then(onStarted, () => undefined);
    },
    asyncStart: (request) => {
      const id = ids.get(request);
      if (id !== undefined) link.notify('endTrace', id, request.result);
    },
  });
}

/** Runs in the parent. Call `endAll` when the worker has exited, to end the traces that it left open. */
export function receiveTraces(): TraceMethods & { endAll(): void } {
  const open = new Map<number, (status: number | undefined) => void>();
  const endTrace = (id: number, status: number | undefined): void => {
    open.get(id)?.(status);
    open.delete(id);
  };
  return {
    startTrace(id, request) {
      if (!HTTP_CHANNEL.hasSubscribers) return false;
      void HTTP_CHANNEL.tracePromise(() => new Promise((resolve) => open.set(id, resolve)), request);
      return true;
    },
    endTrace,
    endAll() {
      for (const id of open.keys()) endTrace(id, undefined);
    },
  };
}
