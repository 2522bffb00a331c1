// The messages between the application's thread and the worker that runs its node. An `ArrayBuffer` carries frames of
// the client protocol (frame-batcher.ts). Any other message is one of the objects below, passed through serialize.ts.
import type { EraftError } from '../../base/errors.js';
import { MiB } from '../../base/limits.js';
import type { LogFields, LogLevel } from '../../base/logger.js';
import type { TracedRequest } from '../../base/tracing.js';
import type { ReadRoutes } from '../../kv/reads/read-routes.js';
import type { NodeHandleEvents, NodeState } from '../node-handle.js';
import type { HostOptions } from '../node-host.js';
import type { ServeOptions } from '../serve.js';

/** The positions of the counters that the two threads share, in an `Int32Array`. */
export const SLOT = {
  /** The bytes of responses that the application's thread has not received yet. */
  unreadBytes: 0,
  /** The number of other messages that it has not received yet. */
  unreadMessages: 1,
  /** The version of the current `ReadRoutes`. The application's thread must not read with older ones. */
  routesVersion: 2,
  /** The number of direct reads, modulo 2³². Only the application's thread writes it. */
  directReads: 3,
} as const;

/** From these amounts on, the worker holds back its output until it receives `drained`. */
export const UNREAD_BYTES_MAX = 4 * MiB;
export const UNREAD_MESSAGES_MAX = 4_096;

export interface WorkerData {
  /** The version of eraft on the application's thread. In a bundle it may differ from the installed one. */
  readonly version: string;
  readonly sharedMemory: SharedArrayBuffer;
  readonly options: Omit<HostOptions, 'logger'>;
  readonly hasLogger: boolean;
}

export type HostCall =
  | { readonly method: 'open' | 'metrics' | 'closeServer' | 'close' }
  | { readonly method: 'ready'; readonly timeoutMs: number | undefined }
  | { readonly method: 'serve'; readonly options: ServeOptions };

export type ToWorker =
  | { readonly kind: 'call'; readonly id: number; readonly call: HostCall }
  /** The frames that follow belong to this connection. */
  | { readonly kind: 'connected'; readonly connectionId: number }
  | { readonly kind: 'drained' }
  | { readonly kind: 'noTraceSubscribers' };

export type FromWorker =
  | { readonly kind: 'result'; readonly id: number; readonly value: unknown }
  | { readonly kind: 'error'; readonly id: number; readonly error: unknown }
  /** The transport to the node has come up or gone down. That repeats when a shared directory changes its owner. */
  | { readonly kind: 'up'; readonly connectionId: number }
  | { readonly kind: 'down'; readonly reason: EraftError }
  | { readonly kind: 'status'; readonly state: NodeState }
  | { readonly kind: 'event'; readonly name: keyof NodeHandleEvents; readonly args: readonly unknown[] }
  | { readonly kind: 'failed'; readonly error: EraftError }
  /** The worker owns the data directory. */
  | { readonly kind: 'storage'; readonly token: number }
  | { readonly kind: 'routes'; readonly routes: ReadRoutes; readonly version: number }
  | { readonly kind: 'log'; readonly level: LogLevel; readonly message: string; readonly fields: LogFields }
  | { readonly kind: 'traceStart'; readonly id: number; readonly request: TracedRequest }
  | { readonly kind: 'traceEnd'; readonly id: number; readonly status: number | undefined };
