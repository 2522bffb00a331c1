// A fake client transport in front of an in-memory model of the cluster. A test decides what happens to each frame, and
// when the connection goes up or down.
import type { EraftError } from '../../../ts/base/errors.js';
import { LIMITS } from '../../../ts/base/limits.js';
import type { ClientTransport, TransportEvents } from '../../../ts/client/client-transport.js';
import { KeyValueClient, type KeyValueClientOptions } from '../../../ts/client/key-value-client.js';
import type { TransportLimits } from '../../../ts/proto/connection-frames.js';
import { encodeError } from '../../../ts/proto/connection-frames.js';
import { readFrameHeader } from '../../../ts/proto/frame.js';
import { GroupModel } from '../../support/client/model.js';
import { VirtualClock } from '../../support/client/virtual-clock.js';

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
export type FrameAction = 'respond' | 'drop request' | 'drop response' | 'hold' | EraftError;

/** The server side of the transport, which returns a response for each request frame. */
export interface FrameHandler {
  handle(frame: Uint8Array): Uint8Array;
}

/** `M` is the server side. The default, `GroupModel`, is an in-memory model of one shard. */
export class FakeTransport<M extends FrameHandler = GroupModel> implements ClientTransport {
  readonly model: M;
  limits: TransportLimits = TEST_LIMITS;
  /** Copies of all frames that the client has sent. */
  readonly sent: Buffer[] = [];
  /** The leaders that the client has asked to connect to. `undefined` records a `reportNoLeader` call. */
  readonly followedLeaders: ({ id: number; address: string } | undefined)[] = [];
  /** The errors with which the client has aborted the connection by calling `fail`. */
  readonly failures: EraftError[] = [];
  closed = false;
  isUp = false;
  /** The number of unreleased `pinConnection` calls. While it is positive, a real transport would not switch nodes. */
  pinCount = 0;
  /** Chooses the action for each frame. `index` is the frame's position in `sent`. */
  actionFor: (frame: Buffer, index: number) => FrameAction = () => 'respond';
  #events: TransportEvents | undefined;
  /** Counts connections, so that a response for an earlier connection is dropped. */
  #connectionEpoch = 0;

  constructor(model: M) {
    this.model = model;
  }

  updateEndpoints(): void {
    // There is only one node, so new endpoint lists are ignored.
  }

  pinConnection(): () => void {
    this.pinCount++;
    return () => void this.pinCount--;
  }

  open(events: TransportEvents): void {
    this.#events = events;
  }

  /** Tells the client that the connection is established. */
  up(limits = this.limits): void {
    this.isUp = true;
    this.#connectionEpoch++;
    this.#events?.onUp(limits);
  }

  /** Tells the client that the connection is lost, and may come back. */
  down(reason: EraftError): void {
    this.isUp = false;
    this.#events?.onDown(reason);
  }

  failPermanently(reason: EraftError): void {
    this.isUp = false;
    this.#events?.onEnded(reason);
  }

  send(frame: Uint8Array): void {
    if (!this.isUp) throw new Error('the client sent a frame while the transport was down');
    const copy = Buffer.from(frame);
    const index = this.sent.push(copy) - 1;
    const action = this.actionFor(copy, index);
    if (action === 'respond') this.respondAsync(copy);
    else if (action === 'drop response') this.model.handle(copy);
    else if (typeof action === 'object') this.respondWithError(copy, action);
  }

  /** Lets the model handle `frame` now, and delivers the response asynchronously, as a network would. */
  respondAsync(frame: Buffer): void {
    const reply = this.model.handle(frame);
    this.#deliverAsync(reply);
  }

  respondWithError(frame: Buffer, error: EraftError): void {
    this.#deliverAsync(encodeError(error, /* group */ 1, readFrameHeader(frame).request));
  }

  /** Delivers `frame` to the client synchronously, as if the server had sent it. */
  deliver(frame: Uint8Array): void {
    this.#events?.onFrame(frame);
  }

  #deliverAsync(reply: Uint8Array): void {
    const epoch = this.#connectionEpoch;
    setImmediate(() => {
      if (this.isUp && epoch === this.#connectionEpoch && !this.closed) this.#events?.onFrame(reply);
    });
  }

  followLeader(leader: { readonly id: number; readonly address: string }): void {
    this.followedLeaders.push(leader);
  }

  setShardLeader(): void {
    // There is only one node, so shard leaders are ignored.
  }

  reportNoLeader(): void {
    this.followedLeaders.push(undefined);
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

export interface Fixture<M extends FrameHandler = GroupModel> {
  readonly model: M;
  readonly transport: FakeTransport<M>;
  readonly clock: VirtualClock;
  readonly kv: KeyValueClient;
}

/** Creates a client on a connected fake transport, in virtual time. */
export function createFixture(options: Partial<KeyValueClientOptions> = {}): Fixture {
  return createFixtureFor(new GroupModel(), options);
}

export function createFixtureFor<M extends FrameHandler>(
  model: M,
  options: Partial<KeyValueClientOptions> = {},
): Fixture<M> {
  const transport = new FakeTransport(model);
  const clock = new VirtualClock();
  const kv = new KeyValueClient({ transport, clock, keepAliveClock: clock, random: () => 0.5, ...options });
  transport.up();
  return { model, transport, clock, kv };
}

/** Returns an object that reflects the current state of `promise`. Also marks a rejection as handled. */
export function track<T>(promise: Promise<T>): Tracked<T> {
  const tracked: Tracked<T> = { state: 'pending', value: undefined, error: undefined };
  promise.then(
    (value) => Object.assign(tracked, { state: 'fulfilled', value }),
    (error: unknown) => Object.assign(tracked, { state: 'rejected', error }),
  );
  return tracked;
}

export interface Tracked<T> {
  state: 'pending' | 'fulfilled' | 'rejected';
  value: T | undefined;
  error: unknown;
}
