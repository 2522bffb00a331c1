// A fake client transport in front of an in-memory model. A test decides what happens to each frame.
import type { EraftError } from '../../ts/base/errors.js';
import { LIMITS } from '../../ts/base/limits.js';
import type { ClientTransport, TransportEvents, TransportLimits } from '../../ts/client/link.js';
import { KeyValueClient, type KeyValueClientOptions } from '../../ts/client/linked-key-value.js';
import { encodeError } from '../../ts/proto/control-frames.js';
import { readFrameHeader } from '../../ts/proto/frame.js';
import { Model } from '../support/client/model.js';
import { VirtualClock } from '../support/client/virtual-clock.js';

export const TEST_LIMITS: TransportLimits = {
  keyBytesMax: LIMITS.keyBytesMax,
  valueBytesMax: LIMITS.valueBytesMax,
  frameBytesMax: LIMITS.clientFrameBytesMax,
  batchCommandsMax: LIMITS.batchCommandsMax,
  inflightBatchesMax: 8,
};

/**
 * The action for a request frame.
 *
 * - `respond`: the model handles the request, and the response is delivered.
 * - `drop request`: the request is lost.
 * - `drop response`: the model handles the request, but the response is lost.
 * - `hold`: nothing happens until the test delivers the request itself.
 * - An error: the request is rejected with that error.
 */
export type Fate = 'respond' | 'drop request' | 'drop response' | 'hold' | EraftError;

/** The server side of the transport, which returns a response for each request frame. */
export interface Answerer {
  handle(frame: Uint8Array): Uint8Array;
}

export class FakeLink<M extends Answerer = Model> implements ClientTransport {
  readonly model: M;
  limits: TransportLimits = TEST_LIMITS;
  /** Copies of all frames that the client has sent. */
  readonly sent: Buffer[] = [];
  readonly followed: { id: number; address: string }[] = [];
  readonly failures: EraftError[] = [];
  closed = false;
  isUp = false;
  stays = 0;
  fate: (frame: Buffer, index: number) => Fate = () => 'respond';
  #events: TransportEvents | undefined;
  #epoch = 0;

  constructor(model: M) {
    this.model = model;
  }

  updateEndpoints(): void {
    // There is only one node, so member lists are ignored.
  }

  pinConnection(): () => void {
    this.stays++;
    return () => void this.stays--;
  }

  open(events: TransportEvents): void {
    this.#events = events;
  }

  up(limits = this.limits): void {
    this.isUp = true;
    this.#epoch++;
    this.#events?.onUp(limits);
  }

  down(reason: EraftError): void {
    this.isUp = false;
    this.#events?.onDown(reason);
  }

  ended(reason: EraftError): void {
    this.isUp = false;
    this.#events?.onEnded(reason);
  }

  send(frame: Uint8Array): void {
    if (!this.isUp) throw new Error('the client sent a frame while the transport was down');
    const copy = Buffer.from(frame);
    const index = this.sent.push(copy) - 1;
    const fate = this.fate(copy, index);
    if (fate === 'respond') this.answerSoon(copy);
    else if (fate === 'drop response') this.model.handle(copy);
    else if (typeof fate === 'object') this.refuse(copy, fate);
  }

  /** Lets the model handle `frame` now, and delivers the response asynchronously, as a network would. */
  answerSoon(frame: Buffer): void {
    const reply = this.model.handle(frame);
    this.#later(reply);
  }

  refuse(frame: Buffer, error: EraftError): void {
    this.#later(encodeError(error, 1, readFrameHeader(frame).request));
  }

  /** Delivers `frame` to the client synchronously, as if the server had sent it. */
  deliver(frame: Uint8Array): void {
    this.#events?.onFrame(frame);
  }

  #later(reply: Uint8Array): void {
    const epoch = this.#epoch;
    setImmediate(() => {
      if (this.isUp && epoch === this.#epoch && !this.closed) this.#events?.onFrame(reply);
    });
  }

  followLeader(leader: { readonly id: number; readonly address: string }): void {
    this.followed.push(leader);
  }

  setShardLeader(): void {
    // There is only one node, so shard leaders are ignored.
  }

  reportNoLeader(): void {
    this.followed.push({ id: 0, address: '' });
  }

  fail(reason: EraftError): void {
    this.failures.push(reason);
    this.down(reason);
  }

  close(): void {
    this.closed = true;
    this.isUp = false;
  }
}

export interface Bench<M extends Answerer = Model> {
  readonly model: M;
  readonly link: FakeLink<M>;
  readonly clock: VirtualClock;
  readonly kv: KeyValueClient;
}

/** Creates a client on a connected fake transport, in virtual time. */
export function bench(options: Partial<KeyValueClientOptions> = {}): Bench {
  return benchOf(new Model(), options);
}

export function benchOf<M extends Answerer>(model: M, options: Partial<KeyValueClientOptions> = {}): Bench<M> {
  const link = new FakeLink(model);
  const clock = new VirtualClock();
  const kv = new KeyValueClient({ transport: link, clock, keepAliveClock: clock, random: () => 0.5, ...options });
  link.up();
  return { model, link, clock, kv };
}

/** Returns an object that reflects the current state of `promise`. Also marks a rejection as handled. */
export function watch<T>(promise: Promise<T>): Watched<T> {
  const watched: Watched<T> = { state: 'pending', value: undefined, error: undefined };
  promise.then(
    (value) => Object.assign(watched, { state: 'fulfilled', value }),
    (error: unknown) => Object.assign(watched, { state: 'rejected', error }),
  );
  return watched;
}

export interface Watched<T> {
  state: 'pending' | 'fulfilled' | 'rejected';
  value: T | undefined;
  error: unknown;
}
