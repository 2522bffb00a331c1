import { encodeLeader } from '../../proto/control-frames.js';
import type { KvContext } from '../context.js';
import type { Gauge, Pending } from '../pending.js';
import type { Requester } from '../requester.js';
import type { Forwards } from './forwards.js';
import { WaitingForLeader } from './waiting.js';

/**
 * Routes requests for groups that have no replica on this node. It forwards them to a node with a replica, or queues
 * them until such a node is reachable.
 */
export class Elsewhere {
  readonly #context: KvContext;
  readonly #forwards: Forwards;
  readonly #gauge: Gauge;
  readonly #addressOf: (node: number) => string;
  readonly #waiting = new Map<number, WaitingForLeader>();
  /** The last leader hint that was sent to each requester, by group. */
  readonly #told = new WeakMap<Requester, Map<number, number>>();

  /**
   * @param budget - The node-wide budget for requests that wait for a leader.
   * @param addressOf - Returns a node's client address, or an empty string if it is unknown.
   */
  constructor(context: KvContext, forwards: Forwards, gauge: Gauge, addressOf: (node: number) => string) {
    this.#context = context;
    this.#forwards = forwards;
    this.#gauge = gauge;
    this.#addressOf = addressOf;
  }

  take(frame: Uint8Array, pending: Pending): void {
    if (pending.isWatch) {
      if (!this.#passOn(frame, pending)) this.#context.notLeader(pending);
      return;
    }
    const waiting = this.#waiting.get(pending.group) ?? new WaitingForLeader(this.#context, this.#gauge);
    if (waiting.isEmpty && this.#passOn(frame, pending)) return; // never overtake queued requests
    this.#waiting.set(pending.group, waiting);
    waiting.take(frame, pending);
  }

  /**
   * Retries the queued requests of groups that have become reachable. Called on each tick.
   *
   * @param reroute - Routes a request again. If it still cannot be forwarded, it returns to the queue through `route`.
   */
  look(again: (frame: Uint8Array, pending: Pending) => void): void {
    for (const [group, waiting] of [...this.#waiting]) {
      waiting.sweep();
      if (this.#holderOf(group) !== 0) waiting.release(again);
      if (waiting.isEmpty) this.#waiting.delete(group);
    }
  }

  #passOn(frame: Uint8Array, pending: Pending): boolean {
    const holder = this.#holderOf(pending.group);
    if (holder === 0 || !this.#forwards.take(frame, pending, holder)) return false;
    this.#tell(pending, holder);
    return true;
  }

  /** Sends a leader hint, once per target, so that the client can connect to that node directly. */
  #tell({ from, group }: Pending, holder: number): void {
    const told = this.#told.get(from) ?? new Map<number, number>();
    const address = this.#addressOf(holder);
    if (told.get(group) === holder || address === '' || !from.alive) return;
    this.#told.set(from, told.set(group, holder));
    from.reply(encodeLeader({ id: holder, address }, '', group));
  }

  /**
   * Returns the group's leader if it is reachable, and otherwise any reachable node with a replica. Returns zero if
   * there is none.
   */
  #holderOf(group: number): number {
    const { host, network } = this.#context;
    const { leader = 0, nodes = [] } = host.shardMap.find(group) ?? {};
    return [leader, ...nodes].find((node) => network.connected(node)) ?? 0;
  }
}
