// A fake client transport in front of an in-memory model. A test decides what happens to each frame.
import type { EraftError } from '../../ts/base/errors.js';
import { LIMITS } from '../../ts/base/limits.js';
import type { Link, LinkEvents, LinkLimits } from '../../ts/client/link.js';
import { LinkedKeyValue, type LinkedOptions } from '../../ts/client/linked-key-value.js';
import { encodeError } from '../../ts/proto/control-frames.js';
import { readFrameHeader } from '../../ts/proto/frame.js';
import { Model } from '../support/client/model.js';
import { VirtualClock } from '../support/client/virtual-clock.js';

export const TEST_LIMITS: LinkLimits = {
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

export class FakeLink<M extends Answerer = Model> implements Link {
  readonly model: M;
  limits: LinkLimits = TEST_LIMITS;
  /** Copies of all frames that the client has sent. */
  readonly sent: Buffer[] = [];
  readonly followed: { id: number; address: string }[] = [];
  readonly failures: EraftError[] = [];
  closed = false;
  isUp = false;
  stays = 0;
  fate: (frame: Buffer, index: number) => Fate = () => 'respond';
  #events: LinkEvents | undefined;
  #epoch = 0;

  constructor(model: M) {
    this.model = model;
  }

  learn(): void {
    // There is only one node, so member lists are ignored.
  }

  stay(): () => void {
    this.stays++;
    return () => void this.stays--;
  }

  open(events: LinkEvents): void {
    this.#events = events;
  }

  up(limits = this.limits): void {
    this.isUp = true;
    this.#epoch++;
    this.#events?.up(limits);
  }

  down(reason: EraftError): void {
    this.isUp = false;
    this.#events?.down(reason);
  }

  ended(reason: EraftError): void {
    this.isUp = false;
    this.#events?.ended(reason);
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
    this.#events?.frame(frame);
  }

  #later(reply: Uint8Array): void {
    const epoch = this.#epoch;
    setImmediate(() => {
      if (this.isUp && epoch === this.#epoch && !this.closed) this.#events?.frame(reply);
    });
  }

  follow(leader: { readonly id: number; readonly address: string }): void {
    this.followed.push(leader);
  }

  lead(): void {
    // There is only one node, so shard leaders are ignored.
  }

  leaderless(): void {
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
  readonly kv: LinkedKeyValue;
}

/** Creates a client on a connected fake transport, in virtual time. */
export function bench(options: Partial<LinkedOptions> = {}): Bench {
  return benchOf(new Model(), options);
}

export function benchOf<M extends Answerer>(model: M, options: Partial<LinkedOptions> = {}): Bench<M> {
  const link = new FakeLink(model);
  const clock = new VirtualClock();
  const kv = new LinkedKeyValue({ link, clock, deadlines: clock, random: () => 0.5, ...options });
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
