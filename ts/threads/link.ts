// ts/threads connects a node to clients on other threads of its process. It has two users: a Store whose node runs in
// a worker (ts/embed/worker), and the listener threads of a server (ts/server/threads).
//
// This file carries frames, calls and log lines in both directions, in the order in which they are sent.
// direct-reads.ts lets the other thread read from the node's storage without a message.
import { types } from 'node:util';
import { MiB } from '../base/limits.js';
import { createLogger, type LogFields, type Logger, type LogLevel } from '../base/logger.js';
import { nextTick } from '../base/timers.js';
import { FrameBatcher, forEachFrame, sizeOf } from './frame-batcher.js';
import { deserialize, serialize } from './serialize.js';

/** When the amount that is unread falls below one of these limits, the receiver tells the sender. */
export const UNREAD_BYTES_MAX = 4 * MiB;
export const UNREAD_MESSAGES_MAX = 4_096;

/**
 * The topic of `notifyLatest` for the node's state. A deferred state is sent before the other deferred notifications,
 * because their handlers read the state.
 */
export const NODE_STATE_TOPIC = 'nodeState';

/** The positions of the two counters of one direction. */
const UNREAD = { bytes: 0, messages: 1 } as const;
const COUNTERS_PER_DIRECTION = Object.keys(UNREAD).length;

/** Returns the shared counters for the two ends of one link. */
export const createLinkMemory = (): SharedArrayBuffer =>
  new SharedArrayBuffer(2 * COUNTERS_PER_DIRECTION * Int32Array.BYTES_PER_ELEMENT);

type Methods<T> = Record<keyof T, (...args: never[]) => unknown>;

/** Any message other than a `FrameMessage`. A call without an id has no result. */
type Message =
  | { readonly kind: 'call'; readonly id?: number; readonly method: PropertyKey; readonly args: readonly unknown[] }
  | { readonly kind: 'result'; readonly id: number; readonly value: unknown }
  | { readonly kind: 'error'; readonly id: number; readonly error: unknown }
  | { readonly kind: 'log'; readonly level: LogLevel; readonly message: string; readonly fields: LogFields }
  | { readonly kind: 'drained' };

export interface LinkOptions {
  readonly port: {
    postMessage(message: unknown): void;
    on(event: 'message', listener: (message: unknown) => void): unknown;
  };
  /** From `createLinkMemory`. */
  readonly memory: SharedArrayBuffer;
  readonly side: 'parent' | 'worker';
  /** What the other thread can call. Arguments and results pass through serialize.ts. */
  readonly methods: object;
  readonly onFrame: (connectionId: number, frame: Uint8Array) => void;
  /** Called after the last frame of each message. */
  readonly afterFrames?: () => void;
  /** Called when the other thread has caught up with this one's output. */
  readonly onDrained?: () => void;
  /** Receives the log lines of the other thread. */
  readonly logger?: Logger;
  /** Schedules the sending of frames. Default: on the next tick. */
  readonly defer?: (flush: () => void) => void;
}

/**
 * One end of the link between a worker and its parent. `Remote` has the methods of the other end.
 *
 * A `MessagePort` queues without limit, and the other thread may be blocked for any time. So the link counts what is
 * unread. At `UNREAD_MESSAGES_MAX` the link is *congested*: only the latest notification on each topic is kept, and log
 * lines are dropped. Frames are never dropped, so their sender must limit them by `unreadBytes`. A call or result first
 * sends the notifications that were kept, so that it does not overtake them.
 */
export class ThreadLink<Remote extends Methods<Remote>> {
  /** Sends log lines to the other thread. */
  readonly logger = createLogger((level, message, fields) => this.#log(level, message, fields));
  readonly #options: LinkOptions;
  readonly #frames: FrameBatcher;
  readonly #outbound: Int32Array;
  readonly #inbound: Int32Array;
  readonly #calls = new Map<number, { resolve(value: unknown): void; reject(error: unknown): void }>();
  /** The calls of `notifyLatest` that wait while the link is congested. */
  readonly #deferredByTopic = new Map<string, Message>();
  #lastCallId = 0;
  #droppedLines = 0;
  #endReason: Error | undefined;

  constructor(options: LinkOptions) {
    const { port, memory, side, defer = nextTick } = options;
    const toWorker = new Int32Array(memory, 0, COUNTERS_PER_DIRECTION);
    const toParent = new Int32Array(memory, toWorker.byteLength, COUNTERS_PER_DIRECTION);
    this.#outbound = side === 'parent' ? toWorker : toParent;
    this.#inbound = side === 'parent' ? toParent : toWorker;
    this.#options = options;
    this.#frames = new FrameBatcher((message) => {
      Atomics.add(this.#outbound, UNREAD.bytes, sizeOf(message));
      port.postMessage(message);
    }, defer);
    port.on('message', (message) => this.#receive(message));
  }

  /** The size of the frames that the other thread has not received yet. */
  get unreadBytes(): number {
    return Atomics.load(this.#outbound, UNREAD.bytes);
  }

  /** The number of calls, results and log lines that the other thread has not received yet. */
  get unreadMessages(): number {
    return Atomics.load(this.#outbound, UNREAD.messages);
  }

  /** Sends a copy of `frame`. */
  sendFrame(connectionId: number, frame: Uint8Array): void {
    this.#frames.send(connectionId, frame);
  }

  /** See `FrameBatcher.cork`. */
  cork(sendFrames: () => void): void {
    this.#frames.cork(sendFrames);
  }

  call<M extends keyof Remote>(method: M, ...args: Parameters<Remote[M]>): Promise<Awaited<ReturnType<Remote[M]>>> {
    return new Promise((resolve, reject) => {
      if (this.#endReason !== undefined) throw this.#endReason;
      const id = ++this.#lastCallId;
      this.#send({ kind: 'call', id, method, args });
      this.#calls.set(id, { resolve, reject });
    });
  }

  /** Calls a method without waiting for it, even if the link is congested. The caller bounds the number of calls. */
  notify<M extends keyof Remote>(method: M, ...args: Parameters<Remote[M]>): void {
    this.#send({ kind: 'call', method, args });
  }

  /** Like `notify`, for a call that makes the earlier ones on its topic obsolete. */
  notifyLatest<M extends keyof Remote>(topic: string, method: M, ...args: Parameters<Remote[M]>): void {
    this.#deferredByTopic.delete(topic);
    if (this.#isCongested) this.#deferredByTopic.set(topic, { kind: 'call', method, args });
    else this.notify(method, ...args);
  }

  /** Ignores all further input, and rejects the pending and future calls. */
  end(reason: Error): void {
    this.#endReason ??= reason;
    for (const id of this.#calls.keys()) this.#takeCall(id)?.reject(this.#endReason);
  }

  // ---- Sending

  get #isCongested(): boolean {
    return this.unreadMessages >= UNREAD_MESSAGES_MAX;
  }

  #log(level: LogLevel, message: string, fields: LogFields): void {
    if (this.#isCongested) this.#droppedLines++;
    else this.#send({ kind: 'log', level, message, fields });
  }

  #send(message: Message): void {
    this.flush();
    this.#post(message);
  }

  /** Sends the pending frames and the deferred notifications now, even if the link is congested. */
  flush(): void {
    this.#frames.flush();
    const state = this.#deferredByTopic.get(NODE_STATE_TOPIC);
    if (state !== undefined) this.#post(state);
    for (const message of this.#deferredByTopic.values()) if (message !== state) this.#post(message);
    this.#deferredByTopic.clear();
    if (this.#droppedLines === 0) return;
    const message = 'log lines were dropped, because the thread that writes them did not keep up';
    this.#post({ kind: 'log', level: 'warn', message, fields: { dropped: this.#droppedLines } });
    this.#droppedLines = 0;
  }

  #post(message: Message): void {
    Atomics.add(this.#outbound, UNREAD.messages, 1);
    this.#options.port.postMessage(serialize(message));
  }

  // ---- Receiving

  #receive(message: unknown): void {
    if (this.#endReason !== undefined) return;
    if (typeof message === 'string' || types.isArrayBuffer(message)) {
      forEachFrame(message, this.#options.onFrame);
      this.#options.afterFrames?.();
      this.#markRead(UNREAD.bytes, sizeOf(message), UNREAD_BYTES_MAX);
    } else {
      this.#markRead(UNREAD.messages, 1, UNREAD_MESSAGES_MAX);
      this.#onMessage(deserialize(message) as Message);
    }
  }

  #markRead(counter: number, amount: number, limit: number): void {
    const unread = Atomics.sub(this.#inbound, counter, amount);
    if (unread >= limit && unread - amount < limit) this.#send({ kind: 'drained' });
  }

  #onMessage(message: Message): void {
    if (message.kind === 'call') this.#onCall(message);
    else if (message.kind === 'result') this.#takeCall(message.id)?.resolve(message.value);
    else if (message.kind === 'error') this.#takeCall(message.id)?.reject(message.error);
    else if (message.kind === 'log') this.#options.logger?.[message.level](message.message, message.fields);
    else {
      this.flush();
      this.#options.onDrained?.();
    }
  }

  #onCall({ id, method, args }: Message & { kind: 'call' }): void {
    const { methods } = this.#options;
    const invoke = (): unknown => Reflect.apply(Reflect.get(methods, method), methods, args);
    if (id === undefined) invoke();
    else
      new Promise((resolve) => resolve(invoke())).then(
        (value) => this.#send({ kind: 'result', id, value }),
        (error: unknown) => this.#send({ kind: 'error', id, error }),
      );
  }

  #takeCall(id: number) {
    const call = this.#calls.get(id);
    this.#calls.delete(id);
    return call;
  }
}
