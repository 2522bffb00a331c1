import { EraftError } from '../../base/errors.js';
import { copySlice } from '../../proto/table.js';
import type { KvContext } from '../context.js';
import type { Gauge, Pending } from '../pending.js';
import { refuseMisdirected } from './misdirected.js';

interface Kept {
  readonly frame: Uint8Array;
  readonly pending: Pending;
}

/** A FIFO queue of requests that wait until their group has a known and reachable leader. */
export class WaitingForLeader {
  readonly #gauge: Gauge;
  readonly #context: KvContext;
  #frames: Kept[] = [];

  readonly #expect: () => void;

  /**
   * @param budget - The node-wide budget for requests that wait for a leader.
   * @param onEnqueue - Called when a request is queued. The owner must then call `sweep` and `release` periodically
   *   until the queue is empty.
   */
  constructor(context: KvContext, gauge: Gauge, expect: () => void = () => undefined) {
    this.#context = context;
    this.#gauge = gauge;
    this.#expect = expect;
  }

  get isEmpty(): boolean {
    return this.#frames.length === 0;
  }

  /** Queues a copy of `frame`, or rejects the request if the budget is exhausted. */
  take(frame: Uint8Array, pending: Pending): void {
    if (!this.#gauge.admits(frame.length)) {
      const message = 'no leader is known, and the queue of requests waiting for one is full. Retry later';
      this.#context.reject(pending, new EraftError('ERAFT_UNAVAILABLE', message));
      return;
    }
    pending.charge(this.#gauge, frame.length);
    this.#frames.push({ frame: copySlice(frame, 0, frame.length), pending });
    this.#expect();
  }

  /**
   * Passes the pending requests to `dispatch` in order. If `dispatch` queues one again, the remaining requests stay
   * queued after it.
   */
  release(dispatch: (frame: Uint8Array, pending: Pending) => void): void {
    const frames = this.#frames;
    this.#frames = [];
    for (const [i, { frame, pending }] of frames.entries()) {
      if (pending.abandoned()) continue;
      pending.discharge(); // otherwise its own charge could stop it from being queued again
      dispatch(frame, pending);
      if (this.#frames.length === 0) continue;
      this.#frames = this.#frames.concat(frames.slice(i + 1));
      return;
    }
  }

  /** Removes the requests that have timed out, whose requester has disconnected, or whose shard has split. */
  sweep(): void {
    const isOpen = ({ pending }: Kept): boolean => !pending.abandoned();
    for (const { frame, pending } of this.#frames.filter(isOpen)) refuseMisdirected(this.#context, frame, pending);
    this.#frames = this.#frames.filter(isOpen);
  }

  failAll(error: (inDoubt: boolean) => EraftError): void {
    for (const { pending } of this.#frames) pending.fail(error(false));
    this.#frames = [];
  }
}
