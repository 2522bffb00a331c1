// Cross-shard transactions on the leader of one shard. native/core/src/store/txn describes each step and why it is
// safe.
//
// - home.ts: the coordinator, which queues cross-shard batches and proposes them.
// - attempt.ts: acquires the locks for the coordinator.
// - settle.ts: delivers write sets and releases the locks.
// - owner.ts: the participant, which grants locks.
// - held-up.ts: retries the requests that hit a locked key.
// - claims.ts: the lock wait queue.
//
// SAFETY: no key stays locked forever, whichever node fails.
// Claim:   a lock is resolved soon after both its participant and its coordinator have a leader.
// Why:     the lock is recorded in both logs. Each leader checks for locks at the start of its term, and periodically
//          while any exist, and resolves the old ones. No client is involved.
// Tested:  test/scenarios/shards/transactions.test.ts

import { toLatin1 } from '../../base/bytes.js';
import type { Timer } from '../../base/clock.js';
import { COMMAND, decodeCommands } from '../../proto/command-batch.js';
import { frameBody } from '../../proto/frame.js';
import { decodeBatchKind } from '../../proto/loans.js';
import { malformed } from '../../proto/table.js';
import type { Pending } from '../pending.js';
import { Claims } from './claims.js';
import { HeldUp } from './held-up.js';
import { Home } from './home.js';
import { Owner, type Pause, refuse } from './owner.js';
import type { LoanParts } from './parts.js';
import { type Loan, settle } from './settle.js';

const SWEEP_MS = 100;
/** A lock older than this may be orphaned, so both its coordinator and its participant try to resolve it. */
const OLD_MS = 400;
/** A lock older than this is reported in the node's status. */
const STUCK_MS = 2_000;

export class Loans {
  readonly #parts: LoanParts;
  readonly #home: Home;
  readonly #owner: Owner;
  readonly #heldUp: HeldUp;
  /** The last term in which this replica checked for locks left by earlier leaders. */
  #term = 0;
  /** Set while locks exist, and for a short time afterwards. */
  #timer: Timer | null = null;
  #usedAt = Number.NEGATIVE_INFINITY;
  /**
   * The open locks by name. `resolveAt` is when this replica starts to resolve a lock, and is infinite while it is
   * doing so.
   */
  #open = new Map<string, { readonly loan: Loan; readonly since: number; dueAt: number }>();

  constructor(parts: Omit<LoanParts, 'claims'>) {
    this.#parts = { ...parts, claims: new Claims() };
    this.#home = new Home(this.#parts);
    this.#owner = new Owner(this.#parts);
    this.#heldUp = new HeldUp(this.#parts);
  }

  /** The coordinator shards of the locks that are stuck in this shard. */
  get awaitedHomes(): number[] {
    const { context, group } = this.#parts;
    const stuck = [...this.#open.values()].filter(({ since }) => context.clock.now() - since > STUCK_MS);
    return [...new Set(stuck.map(({ loan }) => loan.home))].filter((home) => home !== group.id);
  }

  /**
   * Handles any write frame on the leader. `frame` is valid only during the call.
   *
   * @throws EraftError ERAFT_BAD_REQUEST
   */
  write(frame: Uint8Array, pending: Pending): void {
    const kind = decodeBatchKind(frameBody(frame));
    if (kind === 'plain') {
      this.watch(frame, pending);
      this.#parts.writes.take(frame, pending);
      return;
    }
    this.#usedAt = this.#parts.context.clock.now();
    this.#sweepSoon();
    if (kind === 'wide') this.#home.take(frame, pending);
    else this.#step(frame, pending);
  }

  #step(frame: Uint8Array, pending: Pending): void {
    const [step] = decodeCommands(frameBody(frame));
    pending.isOfLoan = true;
    if (step?.kind === COMMAND.prepare) this.#owner.lend(frame, pending, step);
    else if (step?.kind === COMMAND.resolve) this.#owner.takeBack(frame, pending, step);
    else if (step?.kind !== COMMAND.decide) throw malformed('a transaction step that only the coordinator itself may propose');
    else if (this.#home.recall(toLatin1(step.value))) this.#parts.writes.take(frame, pending);
    else refuse(pending);
  }

  /**
   * Called before a request is served, so that it waits and retries if it hits a lock. Does nothing in a shard without
   * recent transactions.
   */
  watch(frame: Uint8Array, pending: Pending): void {
    if (this.#timer !== null) this.#heldUp.watch(frame, pending);
  }

  /**
   * Stops granting locks until the returned pause is ended.
   *
   * @param onDrained - Called once, possibly synchronously, when this replica leads and none of its keys is locked.
   */
  pause(onDrained: () => void): Pause {
    return this.#owner.pause(onDrained);
  }

  onProposed(index: number, waiters: readonly Pending[]): void {
    this.#owner.onProposed(index, waiters);
  }

  /** Called in each turn of the replica. */
  onApplied(): void {
    const { isEstablishedLeader, raft } = this.#parts.group;
    if (!isEstablishedLeader) return;
    this.#owner.onApplied();
    if (this.#term === raft.term) return;
    this.#term = raft.term;
    this.#sweep(0);
  }

  /** Called on loss of leadership. */
  stop(): void {
    this.#timer?.cancel();
    this.#timer = null;
    this.#open.clear();
    this.#home.stop();
    this.#owner.stop();
    this.#heldUp.sweep(Number.POSITIVE_INFINITY);
  }

  #sweepSoon(): void {
    this.#timer ??= this.#parts.context.clock.after(SWEEP_MS, () => {
      this.#timer = null;
      this.#sweep(OLD_MS);
    });
  }

  /**
   * Reads the open locks from the state machine, and resolves those that are due.
   *
   * @param graceMs - How long to wait before resolving a lock that is seen for the first time.
   */
  #sweep(graceMs: number): void {
    const { context, group } = this.#parts;
    if (!group.isEstablishedLeader || group.isStopped) return;
    const now = context.clock.now();
    const open = context.machine.transactionLocks(group.id).map(({ name, home, first, last }) => ({
      name: toLatin1(name),
      home,
      first: toLatin1(first),
      last: toLatin1(last),
    }));
    // Always store the current lock, because a split changes which of its keys are in this shard.
    const seenOf = (loan: Loan) =>
      Object.assign(this.#open.get(loan.name) ?? { since: now, dueAt: now + graceMs }, { loan });
    this.#open = new Map(open.map((loan) => [loan.name, seenOf(loan)]));
    for (const [name, seen] of this.#open) if (seen.dueAt <= now && !this.#home.isBack(name)) this.#settle(seen);
    this.#home.forget();
    this.#owner.sweep(this.#open);
    this.#heldUp.sweep(now);
    if (open.length > 0 || !this.#home.isIdle || !this.#owner.isIdle || !this.#heldUp.isIdle) this.#usedAt = now;
    if (now - this.#usedAt < OLD_MS) this.#sweepSoon();
  }

  #settle(seen: { readonly loan: Loan; dueAt: number }): void {
    const { loan } = seen;
    const { context, group } = this.#parts;
    const isHome = loan.home === group.id;
    // A coordinator waits while the participant has no leader, instead of filling its log with decide steps.
    if (isHome && !context.isLed(context.host.shardMap.shardOf(loan.first)?.group ?? 0)) return;
    seen.dueAt = Number.POSITIVE_INFINITY;
    settle(context, loan, (isBack) => {
      seen.dueAt = context.clock.now() + (isBack ? OLD_MS : 0);
      if (isBack && isHome) this.#home.onBack(loan); // a participant knows only that its own keys are resolved
    });
  }
}
