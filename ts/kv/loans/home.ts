// The coordinator's side of cross-shard transactions. Batches queue up while the keys of earlier batches are being
// locked, and then share one lock attempt.

import { fromLatin1 } from '../../base/bytes.js';
import type { Timer } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import { COMMAND, decodeBatchSummary } from '../../proto/command-batch.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import { decodeBatchKeys } from '../../proto/loans.js';
import { BATCH_STATUS } from '../../proto/result-batch.js';
import { copySlice } from '../../proto/table.js';
import { Pending } from '../pending.js';
import { Attempt, type Held } from './attempt.js';
import { type LoanParts, proposesIn } from './parts.js';
import { giveBack, type Loan, releaseOf, settleReleased } from './settle.js';
import { type Answer, frameOfStep, listener, patienceMs, type Step, statusIn } from './steps.js';

/**
 * How long new batches wait for the current attempt. After that, a slow attempt delays only the sessions that are part
 * of it.
 */
const GATHER_MS_MAX = 50;
const RETRY_MS_MAX = 50;

interface Wide {
  readonly frame: Uint8Array;
  readonly pending: Pending;
  readonly session: number;
  /** Maps each key to whether its current value is needed. Decoded on the first attempt. */
  keys?: ReadonlyMap<string, boolean>;
  /** Infinity until the first attempt. */
  triedAt: number;
  dueAt: number;
  /**
   * The shard whose keys could not be locked. Once set, the batch shares attempts only with batches that the same shard
   * blocks.
   */
  obstacle?: number;
}

export class Home {
  readonly #parts: LoanParts;
  #line: Wide[] = [];
  readonly #attempts = new Map<Attempt, readonly Wide[]>();
  /** The most recent attempt. New batches wait until it finishes or its batching deadline passes. */
  #newest: { readonly attempt: Attempt; readonly until: number } | undefined;
  #timer: Timer | undefined;
  /** The names of resolved locks. Their forget steps are proposed together with the next transaction. */
  readonly #back = new Set<string>();
  /**
   * The number of locks that are being decided and resolved. It is counted here because, with a slow disk, the store
   * may not show them for a long time.
   */
  #underWay = 0;

  constructor(parts: LoanParts) {
    this.#parts = parts;
  }

  get isIdle(): boolean {
    return this.#line.length + this.#attempts.size + this.#underWay + this.#back.size === 0;
  }

  /** Queues a cross-shard batch. `frame` is valid only during the call. */
  take(frame: Uint8Array, pending: Pending): void {
    if (this.#parts.writes.admit(frame, pending, this.#parts.gauge) === 0) return;
    const { session } = decodeBatchSummary(frameBody(frame));
    pending.waitsFor = 'the transaction timed out while locking keys in other shards';
    this.#line.push({
      frame: copySlice(frame, 0, frame.length),
      pending,
      session,
      triedAt: Number.POSITIVE_INFINITY,
      dueAt: 0,
    });
    this.#next();
  }

  /** Handles a participant's request to abort the lock `name`. Returns false if the lock is about to be used. */
  recall(name: string): boolean {
    return [...this.#attempts.keys()].every((attempt) => attempt.recall(name));
  }

  isBack(name: string): boolean {
    return this.#back.has(name);
  }

  onBack({ name }: Loan): void {
    this.#back.add(name);
  }

  forget(): void {
    if (proposesIn(this.#parts.group))
      for (const name of this.#back) this.#propose({ kind: COMMAND.forget, value: fromLatin1(name) });
    this.#back.clear();
  }

  /** Called on loss of leadership. Batches that have not been proposed are routed to the new leader. */
  stop(): void {
    for (const attempt of [...this.#attempts.keys()]) attempt.fail(this.#parts.group.id);
    this.#next();
  }

  #next(): void {
    const { context, group } = this.#parts;
    const now = context.clock.now();
    if (!proposesIn(group)) {
      for (const { frame, pending } of this.#line.splice(0)) context.again(frame, pending);
    } else if (now >= (this.#newest?.until ?? now)) {
      const company = this.#company(now);
      if (company.length > 0) this.#begin(company, now);
    }
    this.#lookSoon();
  }

  #lookSoon(): void {
    if (this.#line.length === 0 || this.#timer !== undefined) return;
    this.#timer = this.#parts.context.clock.after(2, () => {
      this.#timer = undefined;
      this.#next();
    });
  }

  /** Removes and returns the batches for the next attempt. The batches of a session stay in order. */
  #company(now: number): Wide[] {
    const behind = new Set([...this.#attempts.values()].flat().map(({ session }) => session));
    const company: Wide[] = [];
    let bytes = 0;
    this.#line = this.#line.filter((wide) => {
      if (wide.pending.abandoned()) return false;
      const fits = bytes < LIMITS.batchBytesMax / 8 && wide.obstacle === (company[0] ?? wide).obstacle;
      if (!fits || wide.dueAt > now || (wide.session !== 0 && behind.has(wide.session))) {
        behind.add(wide.session);
        return true;
      }
      company.push(wide);
      bytes += wide.frame.length;
      return false;
    });
    return company;
  }

  #begin(company: readonly Wide[], now: number): void {
    const keys = new Map<string, boolean>();
    for (const wide of company) {
      wide.triedAt = Math.min(wide.triedAt, now);
      wide.keys ??= decodeBatchKeys(frameBody(wide.frame));
      for (const [key, withEntry] of wide.keys) if (withEntry || !keys.has(key)) keys.set(key, withEntry);
    }
    const end = (): void => {
      this.#attempts.delete(attempt);
      if (this.#newest?.attempt === attempt) this.#newest = undefined;
      if (this.#line.length > 0) this.#parts.context.clock.endOfTurn(() => this.#next());
    };
    const attempt = new Attempt(this.#parts, keys, {
      onHeld: (loans) => {
        this.#commit(company, loans);
        end();
      },
      onFailed: (group) => {
        this.#putBack(company, group);
        end();
      },
    });
    this.#attempts.set(attempt, company);
    this.#newest = { attempt, until: now + GATHER_MS_MAX };
    attempt.begin();
  }

  /**
   * Proposes the imports, the batches and the decide steps, usually in a single log entry. It is also safe if only a
   * prefix commits, because the next leader resolves every imported lock.
   */
  #commit(company: readonly Wide[], loans: readonly Held[]): void {
    const { context, group } = this.#parts;
    this.forget();
    for (const loan of loans) {
      group.raiseRevision(loan.revision);
      this.#propose({ kind: COMMAND.import, value: loan.bytes, number: group.raft.term }, (answer) => {
        // for example on a full disk, where the decide step would fail too
        if (answer === 'refused') giveBack(context, loan);
      });
    }
    for (const wide of company) this.#proposeWide(wide, () => this.#putBack([wide], group.id, true));
    for (const loan of loans) {
      this.#underWay++;
      this.#propose(releaseOf(loan), (answer) =>
        settleReleased(context, loan, answer, (isBack) => {
          this.#underWay--;
          if (isBack) this.onBack(loan);
        }),
      );
    }
  }

  /**
   * Puts batches back at the front of the queue. Those that need keys of `blockingShard` are retried after a delay, and
   * the others immediately.
   */
  #putBack(company: readonly Wide[], obstacle: number, needAll = false): void {
    const { context, group } = this.#parts;
    const now = context.clock.now();
    const isOfObstacle = (key: string): boolean => (context.host.shardMap.shardOf(key)?.group ?? 0) === obstacle;
    const chance = context.random();
    const back = company.filter((wide) => {
      if (!needAll && ![...(wide.keys?.keys() ?? [])].some(isOfObstacle)) return true;
      const triedMs = now - wide.triedAt;
      wide.obstacle = obstacle;
      wide.dueAt = now + 1 + chance * Math.min(triedMs, RETRY_MS_MAX);
      wide.pending.waitsFor = withoutKeysOf(obstacle);
      if (triedMs < patienceMs(context) || !proposesIn(group)) return true;
      this.#giveUp(wide, obstacle);
      return false;
    });
    this.#line = back.concat(this.#line);
    this.#lookSoon();
  }

  /**
   * Fails a batch that could not lock its keys. The batch is still proposed, because the session may hold the result of
   * an earlier copy of it.
   */
  #giveUp(wide: Wide, shard: number): void {
    const { context, group, writes } = this.#parts;
    const { frame, pending } = wide;
    if (pending.abandoned()) return;
    if (shard === group.id)
      writes.take(frame, pending); // the result reports which keys are locked
    else
      this.#proposeWide(wide, () =>
        context.reject(pending, new EraftError('ERAFT_UNAVAILABLE', withoutKeysOf(shard), { shard })),
      );
  }

  #proposeWide({ frame, pending }: Wide, onHeldUp: () => void): void {
    if (pending.abandoned()) return;
    pending.waitsFor = null;
    pending.divert = (answer) => {
      if (statusIn(answer) !== BATCH_STATUS.blocked) return false;
      pending.fate = 'held';
      onHeldUp();
      return true;
    };
    this.#parts.writes.take(frame, pending);
  }

  /** Appends a step to this replica's log, after all earlier proposals. It is never forwarded to another leader. */
  #propose(step: Step, then: (answer: Answer) => void = () => undefined): void {
    const { group, writes } = this.#parts;
    const pending = new Pending(listener(then), FRAME.write, group.id, 0, Number.POSITIVE_INFINITY);
    pending.isOfLoan = true;
    writes.take(frameOfStep(group.id, step), pending);
  }
}

function withoutKeysOf(shard: number): string {
  return `cannot lock keys in shard ${shard}: the shard is unavailable, or the keys are locked by a transaction whose coordinator is unavailable. Run eraft status to find unreachable nodes`;
}
