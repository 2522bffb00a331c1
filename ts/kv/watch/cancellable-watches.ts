import { NumberMap } from '../../base/number-map.js';
import type { PendingRequest } from '../pending-request.js';
import { type Requester, type ResponseSink, sinkOf } from '../requester.js';

/** Finds the watch request that a `cancelWatch` frame names. A connection can cancel only its own watches. */
export class CancellableWatches {
  readonly #byConnection = new WeakMap<ResponseSink, NumberMap<PendingRequest>>();

  /** Tracks a watch until it has a response. */
  add(pending: PendingRequest): void {
    const watches = this.#byConnection.get(pending.sink) ?? new NumberMap<PendingRequest>();
    const id = pending.requester.forwardId ?? pending.requestId;
    watches.add(id, pending);
    this.#byConnection.set(pending.sink, watches);
    pending.observeResponses(() => {
      if (watches.get(id) === pending) watches.remove(id);
    });
  }

  /** Does nothing if the watch is not waiting, because its response is then on the way. */
  cancel(requester: Requester, requestId: number): void {
    const watches = this.#byConnection.get(sinkOf(requester));
    const id = requester.forwardId ?? requestId;
    watches?.remove(id)?.cancel();
  }
}
