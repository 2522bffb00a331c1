// One attempt of a home to get keys, from all groups that have them.
//
// All owners are asked at once, and none waits. If one refuses, all greater keys go back, and that one is waited for; then the rest is
// asked for at once again. Whoever waits holds lesser keys alone, so no two wait for each other.
//
// SAFETY: a loan that its owner has recalled is not borrowed.
// Claim:   in the log of the home, no `borrow` takes effect behind a `release` of the same loan.
// Why:     only this attempt gets the parcel, and it is borrowed only in the term in which the attempt began. A release of an earlier term
//          was proposed before there was such a loan. One of this term passes `recall`: it is refused, or the parcel is dropped.
// Checked: test/scenarios/shards/transactions.test.ts
import type { Timer } from '../../base/clock.js';
import { MiB } from '../../base/limits.js';
import { COMMAND } from '../../proto/command-batch.js';
import { encodeWishes, LEND } from '../../proto/loans.js';
import { Claim } from './claims.js';
import { type LoanParts, proposesIn } from './parts.js';
import { giveBack, type Loan } from './settle.js';
import { type Done, parcelIn, patienceMs, send } from './steps.js';

/** Beyond it keys are lent without their entries, and commands that need these are not done. */
const ENTRIES_BYTES_MAX = 32 * MiB;

export type Held = Loan & Done;

/** The keys of one group. */
interface Share {
  readonly group: number;
  readonly keys: string[];
  readonly held: Held[];
  /** Of the home's own keys: they are not lent to others meanwhile. */
  claim?: Claim;
  isComplete: boolean;
}

export interface AttemptListener {
  /** They are to be borrowed now, within this call. */
  onHeld(loans: readonly Held[]): void;
  /** Nothing is held any more. @param group - whose keys could not be had */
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

  /** @param keys - each with whether its entry is needed */
  constructor(parts: LoanParts, keys: ReadonlyMap<string, boolean>, listener: AttemptListener) {
    this.#parts = parts;
    this.#keys = keys;
    this.#listener = listener;
    this.#term = parts.group.node.term;
    for (const key of [...keys.keys()].sort()) {
      const group = parts.context.host.atlas.shardOf(key)?.group ?? 0;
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

  /** An owner wants a loan back. False: it is here, and about to be used. */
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
    for (const share of rest) this.#get(share, LEND.atOnce, () => answered(share));
  }

  #inTurn(): void {
    const { group } = this.#parts;
    const next = this.#shares.find(({ isComplete }) => !isComplete);
    if (!proposesIn(group, this.#term)) this.fail(group.id);
    else if (next !== undefined)
      this.#get(next, LEND.inTurn, () => (next.isComplete ? this.#goOn() : this.fail(next.group)));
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
    if (share.isComplete || how === LEND.atOnce) {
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
    const value = encodeWishes(keys, (key) => this.#bytes < ENTRIES_BYTES_MAX && this.#keys.get(key) === true);
    send(context, share.group, { kind: COMMAND.lend, flags, key: first, value, number: home.id }, (answer) => {
      const parcel = parcelIn(answer);
      if (parcel === undefined || this.#recalled.has(parcel.name)) return this.#isOver ? undefined : then();
      const loan = { ...parcel, home: home.id, first, last: keys[parcel.count - 1] ?? first };
      if (this.#isOver) return giveBack(context, loan);
      share.held.push(loan);
      this.#bytes += parcel.bytes.length;
      share.isComplete = parcel.count >= keys.length;
      if (share.isComplete) then();
      else this.#ask(share, keys.slice(parcel.count), LEND.rest, then);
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
