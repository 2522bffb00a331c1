// One attempt by a coordinator to lock the keys of a transaction in all shards that have them.
//
// It try-locks all participants in parallel. On a conflict it releases the locks on all higher keys, blocks on the
// conflicting participant, and then try-locks the remainder again. A coordinator blocks only while it holds lower keys,
// so the waits-for graph has no cycle.
//
// SAFETY: a lock that its participant has aborted is never imported.
// Claim:   in the coordinator's log, no import takes effect after a decide step for the same lock.
// Why:     only this attempt receives the read set, and imports it only in the term in which the attempt began. A
//          decide step from an earlier term was proposed before the lock existed. A decide step in this term goes
//          through `requestAbort`, which either rejects the step or causes the read set to be dropped.
// Tested:  test/scenarios/shards/transactions.test.ts
import type { Timer } from '../../base/clock.js';
import { MiB } from '../../base/limits.js';
import { COMMAND } from '../../proto/command-batch.js';
import { encodeLockRequests, PREPARE_MODE } from '../../proto/loans.js';
import { Claim } from './claims.js';
import { type LoanParts, proposesIn } from './parts.js';
import { giveBack, type Loan } from './settle.js';
import { type Done, parcelIn, patienceMs, send } from './steps.js';

/**
 * Above this size, further keys are locked without returning their values. Commands that need those values are not
 * executed.
 */
const ENTRIES_BYTES_MAX = 32 * MiB;

export type Held = Loan & Done;

/** The transaction's keys in one shard. */
interface Share {
  readonly group: number;
  readonly keys: string[];
  readonly held: Held[];
  /** Set only for the coordinator's own keys. It stops other transactions from locking them during the attempt. */
  claim?: Claim;
  isComplete: boolean;
}

export interface AttemptListener {
  /** Called when all keys are locked. The listener must propose the imports before it returns. */
  onHeld(loans: readonly Held[]): void;
  /** Called after a failed attempt has released its locks. `group` is the shard whose keys could not be locked. */
  onFailed(group: number): void;
}

export class Attempt {
  readonly #parts: LoanParts;
  readonly #keys: ReadonlyMap<string, boolean>;
  readonly #listener: AttemptListener;
  readonly #term: number;
  readonly #shares: Share[] = [];
  readonly #recalled = new Set<string>();
  #bytes = 0;
  #timer: Timer | undefined;
  #isOver = false;

  /** @param keys - Maps each key to whether the transaction needs its current value. */
  constructor(parts: LoanParts, keys: ReadonlyMap<string, boolean>, listener: AttemptListener) {
    this.#parts = parts;
    this.#keys = keys;
    this.#listener = listener;
    this.#term = parts.group.raft.term;
    for (const key of [...keys.keys()].sort()) {
      const group = parts.context.host.shardMap.shardOf(key)?.group ?? 0;
      const last = this.#shares.at(-1);
      if (last?.group === group) last.keys.push(key);
      else this.#shares.push({ group, keys: [key], held: [], isComplete: false });
    }
  }

  begin(): void {
    const { context, group: home } = this.#parts;
    const others = this.#shares.filter(({ group }) => group !== home.id);
    const leaderless = others.find(({ group }) => !context.isLed(group));
    if (leaderless !== undefined) this.fail(leaderless.group);
    else this.#goOn();
  }

  #goOn(): void {
    const rest = this.#shares.filter(({ isComplete }) => !isComplete);
    if (rest.filter(({ group }) => group !== this.#parts.group.id).length > 1) this.#atOnce(rest);
    else this.#inTurn();
  }

  /**
   * Handles a participant's request to abort the lock `name`. Returns false if this attempt holds the lock and is about
   * to use it.
   */
  recall(name: string): boolean {
    this.#recalled.add(name);
    return !this.#shares.some(({ held }) => held.some((loan) => loan.name === name));
  }

  fail(group: number): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.#letGo(this.#shares);
    this.#listener.onFailed(group);
  }

  #atOnce(rest: readonly Share[]): void {
    const { context } = this.#parts;
    const until = context.clock.now() + patienceMs(context);
    let left = rest.length;
    const answered = (share: Share): void => {
      if (!share.isComplete && context.clock.now() >= until) this.fail(share.group);
      else if (--left === 0) {
        const lacking = this.#shares.findIndex(({ isComplete }) => !isComplete);
        if (lacking >= 0) this.#letGo(this.#shares.slice(lacking));
        this.#inTurn();
      }
    };
    for (const share of rest) this.#get(share, PREPARE_MODE.tryLock, () => answered(share));
  }

  #inTurn(): void {
    const { group } = this.#parts;
    const next = this.#shares.find(({ isComplete }) => !isComplete);
    if (!proposesIn(group, this.#term)) this.fail(group.id);
    else if (next !== undefined)
      this.#get(next, PREPARE_MODE.wait, () => (next.isComplete ? this.#goOn() : this.fail(next.group)));
    else {
      this.#isOver = true;
      this.#listener.onHeld(this.#shares.flatMap(({ held }) => held.splice(0)));
      this.#letGo(this.#shares);
    }
  }

  #get(share: Share, how: number, then: () => void): void {
    if (share.group === this.#parts.group.id) this.#reserve(share, how, then);
    else this.#ask(share, share.keys, how, then);
  }

  #reserve(share: Share, how: number, then: () => void): void {
    const { claims, context } = this.#parts;
    share.claim = new Claim(true, share.keys);
    share.isComplete = claims.enter(share.claim);
    if (share.isComplete || how === PREPARE_MODE.tryLock) {
      then();
      return;
    }
    this.#timer = context.clock.after(patienceMs(context), then);
    share.claim.onTurn = () => {
      this.#timer?.cancel();
      share.isComplete = true;
      then();
    };
  }

  #ask(share: Share, keys: readonly string[], flags: number, then: () => void): void {
    const { context, group: home } = this.#parts;
    const [first = ''] = keys;
    const value = encodeLockRequests(keys, (key) => this.#bytes < ENTRIES_BYTES_MAX && this.#keys.get(key) === true);
    send(context, share.group, { kind: COMMAND.prepare, flags, key: first, value, number: home.id }, (answer) => {
      const parcel = parcelIn(answer);
      if (parcel === undefined || this.#recalled.has(parcel.name)) return this.#isOver ? undefined : then();
      const loan = { ...parcel, home: home.id, first, last: keys[parcel.count - 1] ?? first };
      if (this.#isOver) return giveBack(context, loan);
      share.held.push(loan);
      this.#bytes += parcel.bytes.length;
      share.isComplete = parcel.count >= keys.length;
      if (share.isComplete) then();
      else this.#ask(share, keys.slice(parcel.count), PREPARE_MODE.continuation, then);
    });
  }

  #letGo(shares: readonly Share[]): void {
    const { context, claims } = this.#parts;
    this.#timer?.cancel();
    for (const share of shares) {
      share.isComplete = false;
      for (const loan of share.held.splice(0)) {
        this.#bytes -= loan.bytes.length;
        giveBack(context, loan);
      }
      if (share.claim !== undefined) claims.leave(share.claim);
    }
  }
}
