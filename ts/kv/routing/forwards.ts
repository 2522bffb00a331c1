import { EraftError } from '../../base/errors.js';
import { NumberMap } from '../../base/number-map.js';
import { FRAME } from '../../proto/frame.js';
import { decodeForward, encodeForward, randomInitialId, PEER_FRAME } from '../../proto/peer-frames.js';
import { copySlice } from '../../proto/table.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { KvContext } from '../context.js';
import type { Pending } from '../pending.js';

interface Forwarded {
  readonly pending: Pending;
  readonly to: ReplicaId;
}

/**
 * Forwards requests unchanged to another node, usually the leader, and relays the responses. A request is forwarded at
 * most once. If no response arrives, its outcome is unknown, and sending it again could apply a write twice.
 *
 * SAFETY: responses to requests that this node forwarded before a restart.
 * Claim:   a response reaches the request that it belongs to, or is dropped.
 * Why:     request ids start at a random point in a range of 2^52, so this process does not reuse the ids of an earlier
 *          process. An id is discarded when its connection breaks.
 * Assumes: a peer connection belongs to a pair of processes, not a pair of node ids, so the network layer already drops
 *          a response to a process that has exited.
 * Tested:  test/kv/former-life.test.ts
 */
export class Forwards {
  readonly #context: KvContext;
  readonly #pending = new NumberMap<Forwarded>();
  readonly #watches = new Set<number>();
  #next: number;
  #sweepAt = 1024;

  constructor(context: KvContext) {
    this.#context = context;
    this.#next = randomInitialId(context.random);
  }

  /** The number of forwarded requests in flight. Watches are excluded, because shutdown must not wait for them. */
  get count(): number {
    return this.#pending.size - this.#watches.size;
  }

  /**
   * Forwards a copy of `frame`, or rejects the request if too many are in flight. Returns false if `target` is
   * unreachable or its queue is full, in which case the request is untouched.
   */
  take(frame: Uint8Array, pending: Pending, to: ReplicaId): boolean {
    const { network, host, clock, limits, counters } = this.#context;
    if (this.#pending.size >= this.#sweepAt) this.#sweep();
    if (this.#pending.size >= limits.forwardFramesMax / (pending.isWatch ? 2 : 1)) {
      const message = `too many forwarded requests are waiting for a response (${this.#pending.size}). Retry later`;
      this.#context.reject(pending, new EraftError('ERAFT_OVERLOADED', message));
      return true;
    }
    if (!network.connected(to)) return false;
    const request = this.#next;
    const deadlineMs = Math.max(1, Math.ceil(pending.deadline - clock.now()));
    const copy = copySlice(frame, 0, frame.length);
    if (!network.send(to, encodeForward(PEER_FRAME.forwardRequest, { request, deadlineMs }, copy), [copy])) return false;
    this.#next += 1;
    this.#pending.add(request, { pending, to });
    if (pending.isWatch) this.#watches.add(request);
    pending.fate = 'in-doubt';
    pending.discharge();
    if (pending.kind !== FRAME.status) counters.forwarded++;
    host.requestNetworkFlush();
    return true;
  }

  /** Relays a response unchanged. It is a client frame that already carries the client's request id. */
  onAnswer(from: ReplicaId, head: Uint8Array, frame: Uint8Array): void {
    const { request } = decodeForward(head);
    const forwarded = this.#pending.get(request);
    if (forwarded?.to !== from) return; // the request has been abandoned
    this.#forget(request);
    forwarded.pending.reply(frame);
  }

  /** Fails the requests that were forwarded to node `id`, because they or their responses may be lost. */
  onDisconnected(id: ReplicaId): void {
    for (const [request, { pending, to }] of this.#pending.entries()) {
      if (to !== id || !this.#pending.has(request)) continue;
      this.#forget(request);
      const lost = `the connection to node ${id} was lost while the request was in flight`;
      this.#context.reject(
        pending,
        new EraftError(pending.isInDoubt ? 'ERAFT_OUTCOME_UNKNOWN' : 'ERAFT_UNAVAILABLE', lost),
      );
    }
  }

  tick(): void {
    if (this.#pending.size >= this.#context.limits.forwardFramesMax / 2) this.#sweep();
  }

  #forget(request: number): void {
    this.#pending.remove(request);
    this.#watches.delete(request);
  }

  /** Removes abandoned requests, whose responses may never arrive. */
  #sweep(): void {
    for (const request of this.#pending.keysWhere(({ pending }) => pending.abandoned())) this.#forget(request);
    this.#sweepAt = Math.max(1024, 2 * this.#pending.size);
  }
}
