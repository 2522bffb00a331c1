// Flow control for the messages from the worker to the application's thread.
import type { MessagePort } from 'node:worker_threads';
import { createLogger, type LogFields, type LogLevel } from '../../base/logger.js';
import type { SendCapacity } from '../../base/send-capacity.js';
import { FrameBatcher } from './frame-batcher.js';
import { type FromWorker, SLOT, UNREAD_BYTES_MAX, UNREAD_MESSAGES_MAX } from './protocol.js';
import { serialize } from './serialize.js';

/**
 * The worker's output to the application's thread. A `MessagePort` queues without limit, and that thread may be blocked
 * for any time. Once too much is unread, reads therefore wait, only the latest message on each topic is kept, and log
 * lines are dropped.
 */
export class ApplicationPort {
  readonly frames: FrameBatcher;
  readonly logger = createLogger((level, message, fields) => this.#log(level, message, fields));
  readonly #port: Pick<MessagePort, 'postMessage'>;
  readonly #slots: Int32Array;
  readonly #deferredByTopic = new Map<string, FromWorker>();
  #droppedLines = 0;

  constructor(port: Pick<MessagePort, 'postMessage'>, slots: Int32Array) {
    this.#port = port;
    this.#slots = slots;
    this.frames = new FrameBatcher((message) => {
      Atomics.add(slots, SLOT.unreadBytes, message.byteLength);
      port.postMessage(message);
    });
  }

  get sendCapacity(): SendCapacity {
    return Atomics.load(this.#slots, SLOT.unreadBytes) < UNREAD_BYTES_MAX ? 'any' : 'none';
  }

  get isCongested(): boolean {
    return Atomics.load(this.#slots, SLOT.unreadMessages) >= UNREAD_MESSAGES_MAX;
  }

  /** Traces stop well before congestion, so that they do not displace log lines, which include the audit log. */
  get acceptsTraces(): boolean {
    return Atomics.load(this.#slots, SLOT.unreadMessages) < UNREAD_MESSAGES_MAX / 4;
  }

  /** Sends a message after all earlier output, even if the port is congested. The caller bounds their number. */
  send(message: FromWorker): void {
    this.flush();
    this.#post(message);
  }

  /** Sends a message that makes the earlier ones on its topic obsolete. */
  sendLatest(topic: string, message: FromWorker): void {
    this.#deferredByTopic.delete(topic);
    if (this.isCongested) this.#deferredByTopic.set(topic, message);
    else this.send(message);
  }

  flush(): void {
    this.frames.flush();
    // The status goes first, because the listeners of the events read it.
    const status = this.#deferredByTopic.get('status');
    if (status !== undefined) this.#post(status);
    for (const message of this.#deferredByTopic.values()) if (message !== status) this.#post(message);
    this.#deferredByTopic.clear();
    if (this.#droppedLines === 0) return;
    const message = "log lines were dropped, because the application's thread did not keep up";
    this.#post({ kind: 'log', level: 'warn', message, fields: { dropped: this.#droppedLines } });
    this.#droppedLines = 0;
  }

  #log(level: LogLevel, message: string, fields: LogFields): void {
    if (this.isCongested) this.#droppedLines++;
    else this.send({ kind: 'log', level, message, fields });
  }

  #post(message: FromWorker): void {
    Atomics.add(this.#slots, SLOT.unreadMessages, 1);
    this.#port.postMessage(serialize(message));
  }
}
