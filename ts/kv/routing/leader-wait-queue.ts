import { EraftError } from '../../base/errors.js';
import { copySlice } from '../../proto/table-reader.js';
import type { KvContext } from '../context.js';
import type { PendingRequest } from '../pending-request.js';
import type { RequestBudget } from '../request-budget.js';
import { rejectIfStaleRoute } from './stale-route.js';

interface QueuedRequest {
  /** The encoded request. */
  readonly frame: Uint8Array;
  /** The request's state, and the means to respond to it. */
  readonly pending: PendingRequest;
}

/** A FIFO queue of requests that wait until their Raft group has a known and reachable leader. */
export class LeaderWaitQueue {
  readonly #budget: RequestBudget;
  readonly #context: KvContext;
  #requests: QueuedRequest[] = [];

  readonly #onEnqueue: () => void;

  /**
   * @param budget - The node-wide limit on the number and bytes of requests that wait for a leader.
   * @param onEnqueue - Called when a request is queued. The queue's user must then call `sweep` and `release`
   *   periodically until the queue is empty.
   */
  constructor(context: KvContext, budget: RequestBudget, onEnqueue: () => void = () => undefined) {
    this.#context = context;
    this.#budget = budget;
    this.#onEnqueue = onEnqueue;
  }

  get isEmpty(): boolean {
    return this.#requests.length === 0;
  }

  /** Queues a copy of `frame`, or rejects the request if the budget is exhausted. */
  enqueue(frame: Uint8Array, pending: PendingRequest): void {
    if (!this.#budget.hasCapacityFor(pending, frame.length)) {
      const message = 'no leader is known, and the queue of requests waiting for one is full. Retry later';
      this.#context.reject(pending, new EraftError('ERAFT_UNAVAILABLE', message));
      return;
    }
    pending.charge(this.#budget, frame.length);
    this.#requests.push({ frame: copySlice(frame, 0, frame.length), pending });
    this.#onEnqueue();
  }

  /**
   * Takes the requests out of the queue, and passes them to `dispatch` in order. If `dispatch` queues one again, it
   * stops there, and the remaining requests stay queued behind that one.
   */
  release(dispatch: (frame: Uint8Array, pending: PendingRequest) => void): void {
    const requests = this.#requests;
    this.#requests = [];
    for (const [i, { frame, pending }] of requests.entries()) {
      // Skip a request that already has a response, such as a timeout, or whose requester has disconnected.
      if (pending.releaseIfAbandoned()) continue;
      // Stop counting the request in `#budget`. Otherwise it could find the budget full when it is queued again.
      pending.releaseBudget();
      dispatch(frame, pending);
      // The queue is non-empty only if `dispatch` has queued the request again.
      if (this.#requests.length === 0) continue;
      this.#requests = this.#requests.concat(requests.slice(i + 1));
      return;
    }
  }

  /** Removes the requests that have timed out, whose requester has disconnected, or whose shard has split. */
  sweep(): void {
    // `rejectIfStaleRoute` rejects a request if its shard has split since it was routed. The second filter removes the
    // requests that it has rejected.
    const isPending = ({ pending }: QueuedRequest): boolean => !pending.releaseIfAbandoned();
    for (const { frame, pending } of this.#requests.filter(isPending))
      rejectIfStaleRoute(this.#context, frame, pending);
    this.#requests = this.#requests.filter(isPending);
  }

  /** Fails all queued requests. None is in doubt (possibly applied), because none has reached a leader. */
  failAll(makeError: (inDoubt: boolean) => EraftError): void {
    for (const { pending } of this.#requests) pending.fail(makeError(/* inDoubt */ false));
    this.#requests = [];
  }
}
