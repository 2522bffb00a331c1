import { EventEmitter } from 'node:events';
import type { Clock } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import { queueMicrotask } from '../base/timers.js';
import { emitSafely } from '../base/user-callbacks.js';
import type { KvNode } from '../kv/kv-node.js';
import type { NodeRole } from '../kv/status/status.js';

const RETRY_MS = 100;

interface LeaderTerm {
  readonly ended: AbortController;
  hasCaughtUp: boolean;
}

// SAFETY: an application acts on its state as soon as it is told that it leads.
// Claim:   by then, the state machine has applied all commands of earlier terms that will ever be committed.
// Why:     `catchUp` starts after the election, with a linearizable read, which follows the new leader's first entry.
// Tested:  ts/simulation/simulated-node.ts; test/unit/state-machine/apply.test.ts.
/** The node's role and leader as the application sees them. An elected node is a candidate until it has caught up. */
export class AnnouncedLeadership {
  readonly events = new EventEmitter<{ leader: [{ readonly id: number } | undefined]; state: [NodeRole, number] }>();
  readonly #node: KvNode;
  readonly #clock: Clock;
  readonly #catchUp: (signal: AbortSignal) => Promise<void>;
  #term = 0;
  /** Set by `stop`. It replaces Raft's role from then on. */
  #roleSinceStop: NodeRole | undefined;
  /** Present while Raft's role is leader. */
  #elected: LeaderTerm | undefined;
  #announced: { readonly role?: NodeRole; readonly term?: number; readonly leaderId?: number | undefined } = {};

  constructor(node: KvNode, clock: Clock, catchUp: (signal: AbortSignal) => Promise<void>) {
    this.#node = node;
    this.#clock = clock;
    this.#catchUp = catchUp;
    node.events.on('leader', () => this.#announceLeader());
    node.events.on('state', (role, term) => this.#onState(role, term));
    this.#onState(node.service.role, node.metrics().term);
  }

  /** Whether this node has won an election, but has not caught up yet. */
  get isPending(): boolean {
    return this.#node.service.role === 'leader' && !this.#elected?.hasCaughtUp;
  }

  get role(): NodeRole {
    return this.#roleSinceStop ?? (this.isPending ? 'candidate' : this.#node.service.role);
  }

  get leader(): { readonly id: number } | undefined {
    const { leader } = this.#node.service;
    return leader === undefined || this.isPending || this.#roleSinceStop !== undefined ? undefined : { id: leader.id };
  }

  /** Ends the application's leadership, even if Raft finds no successor. */
  stop(role: 'follower' | 'failed'): void {
    this.#roleSinceStop ??= role;
    // A listener may have called `close`, and the other listeners must receive the earlier event first.
    queueMicrotask(() => this.#announce());
  }

  #onState(role: NodeRole, term: number): void {
    if (role !== 'leader' || term !== this.#term) {
      this.#elected?.ended.abort();
      this.#elected = undefined;
    }
    this.#term = term;
    if (role === 'leader' && this.#elected === undefined) {
      this.#elected = { ended: new AbortController(), hasCaughtUp: false };
      void this.#announceWhenCaughtUp(this.#elected);
    }
    this.#announce();
  }

  async #announceWhenCaughtUp(elected: LeaderTerm): Promise<void> {
    try {
      await this.#catchUp(elected.ended.signal);
      elected.hasCaughtUp = true;
      this.#announce();
    } catch (error) {
      // Any other error means that the node has stopped.
      if (elected === this.#elected && EraftError.is(error) && error.retryable)
        this.#clock.after(RETRY_MS, () => void this.#announceWhenCaughtUp(elected));
    }
  }

  #announce(): void {
    this.#announceLeader();
    const { role } = this;
    const term = this.#term;
    if (role === this.#announced.role && term === this.#announced.term) return;
    this.#announced = { ...this.#announced, role, term };
    emitSafely(this.events, 'state', role, term);
  }

  #announceLeader(): void {
    const { leader } = this;
    if (leader?.id === this.#announced.leaderId) return;
    this.#announced = { ...this.#announced, leaderId: leader?.id };
    emitSafely(this.events, 'leader', leader);
  }
}
