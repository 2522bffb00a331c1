// Tracks API calls from their start until their promise is settled, and enforces their timeouts and abort signals.
import type { Clock, Timer } from '../base/clock.js';
import { EraftError, type Outcome } from '../base/errors.js';

/**
 * One API call. It is settled exactly once: by a response, its deadline, its abort signal or the closing of the client.
 */
export abstract class Call {
  /** The time at which the call times out, on the clock of `PendingCalls`. */
  readonly deadline: number;
  done = false;
  /** Links in the doubly linked list of pending calls. */
  previous: Call | undefined;
  next: Call | undefined;
  signal: AbortSignal | undefined;
  readonly #reject: (error: unknown) => void;

  constructor(deadline: number, reject: (error: unknown) => void) {
    this.deadline = deadline;
    this.#reject = reject;
  }

  /**
   * Removes the call from the queue or batch that holds it, before it is rejected early.
   *
   * @returns The outcome if the call is a write; otherwise undefined.
   */
  abstract withdraw(): Outcome | undefined;

  /** Creates the error with which the call is rejected at its deadline. */
  abstract expired(outcome: Outcome | undefined): EraftError;

  /** Rejects the promise. Only `PendingCalls` calls this; other code must use `PendingCalls.reject`. */
  rejectNow(error: unknown): void {
    this.#reject(error);
  }
}

/**
 * The calls that use one abort signal. They share one listener, because Node warns of a leak when a signal has more
 * than ten.
 */
class SignalWatch {
  readonly calls = new Set<Call>();
  readonly signal: AbortSignal;
  readonly #onAbort: () => void;

  constructor(signal: AbortSignal, onAbort: (calls: readonly Call[]) => void) {
    this.signal = signal;
    this.#onAbort = () => onAbort([...this.calls]);
    signal.addEventListener('abort', this.#onAbort, { once: true });
  }

  stop(): void {
    this.signal.removeEventListener('abort', this.#onAbort);
  }
}

/**
 * All unsettled calls, with their deadlines and abort signals. A pending call keeps the process alive; an idle client
 * does not.
 */
export class PendingCalls {
  readonly #clock: Clock;
  #first: Call | undefined;
  #last: Call | undefined;
  #count = 0;
  readonly #signals = new Map<AbortSignal, SignalWatch>();
  #timer: Timer | undefined;
  #timerAt = Number.POSITIVE_INFINITY;
  #onIdle: (() => void) | undefined;
  readonly #wantTurn: () => void;

  /**
   * @param clock - A clock whose timers keep the process alive.
   * @param requestEndOfTurn - Schedules a call to `endTurn` at the end of the current turn.
   */
  constructor(clock: Clock, wantTurn: () => void) {
    this.#clock = clock;
    this.#wantTurn = wantTurn;
  }

  get count(): number {
    return this.#count;
  }

  /** A lower bound on the deadlines of all pending calls. */
  get firstDeadline(): number {
    return this.#timerAt;
  }

  /** Tracks a call until it is settled. The caller must check first that `signal` is not already aborted. */
  add(call: Call, signal: AbortSignal | undefined): void {
    call.previous = this.#last;
    if (this.#last === undefined) this.#first = call;
    else this.#last.next = call;
    this.#last = call;
    this.#count++;
    if (call.deadline < this.#timerAt) this.#arm(call.deadline);
    if (signal !== undefined) this.#watchSignal(call, signal);
  }

  #watchSignal(call: Call, signal: AbortSignal): void {
    call.signal = signal;
    let watch = this.#signals.get(signal);
    if (watch === undefined) {
      watch = new SignalWatch(signal, (calls) => {
        for (const each of calls) this.giveUp(each, (outcome) => aborted(signal, outcome));
      });
      this.#signals.set(signal, watch);
    }
    watch.calls.add(call);
  }

  #forgetSignal(call: Call, signal: AbortSignal): void {
    const watch = this.#signals.get(signal);
    watch?.calls.delete(call);
    if (watch === undefined || watch.calls.size > 0) return;
    watch.stop();
    this.#signals.delete(signal);
  }

  /**
   * Marks a call as settled and stops tracking it.
   *
   * @returns False if it was already settled, in which case the caller must not resolve or reject it.
   */
  settle(call: Call): boolean {
    if (call.done) return false;
    call.done = true;
    if (call.previous === undefined) this.#first = call.next;
    else call.previous.next = call.next;
    if (call.next === undefined) this.#last = call.previous;
    else call.next.previous = call.previous;
    call.previous = undefined;
    call.next = undefined;
    if (call.signal !== undefined) this.#forgetSignal(call, call.signal);
    this.#count--;
    if (this.#count === 0) this.#nowIdle();
    return true;
  }

  reject(call: Call, error: unknown): void {
    if (this.settle(call)) call.rejectNow(error);
  }

  /** Withdraws a call and rejects it with the error that `createError` returns for its outcome. */
  giveUp(call: Call, errorFor: (outcome: Outcome | undefined) => EraftError): void {
    if (call.done) return;
    const outcome = call.withdraw();
    this.reject(call, errorFor(outcome));
    this.#wantTurn(); // Other calls may have been blocked by this one.
  }

  giveUpAll(errorFor: (outcome: Outcome | undefined) => EraftError): void {
    while (this.#first !== undefined) this.giveUp(this.#first, errorFor);
  }

  /** Calls `callback` as soon as no call is pending, which may be immediately. */
  whenIdle(run: () => void): void {
    this.#onIdle = run;
    if (this.#count === 0) this.#nowIdle();
  }

  /**
   * Cancels the deadline timer if no call is pending. This waits for the end of the turn because most calls are
   * followed by another one with a later deadline, which can reuse the timer.
   */
  endTurn(): void {
    if (this.#count > 0 || this.#timer === undefined) return;
    this.#timer.cancel();
    this.#timer = undefined;
    this.#timerAt = Number.POSITIVE_INFINITY;
  }

  #nowIdle(): void {
    if (this.#timer !== undefined) this.#wantTurn();
    const run = this.#onIdle;
    this.#onIdle = undefined;
    run?.();
  }

  #arm(at: number): void {
    this.#timer?.cancel();
    this.#timerAt = at;
    this.#timer = this.#clock.after(Math.max(1, Math.ceil(at - this.#clock.now())), () => this.#expire());
  }

  /**
   * Rejects all calls that are past their deadline, and sets the timer for the earliest remaining one. This scans every
   * call, but with the default timeout it runs only once in 5 s.
   */
  #expire(): void {
    this.#timer = undefined;
    this.#timerAt = Number.POSITIVE_INFINITY;
    const now = this.#clock.now();
    let earliest = Number.POSITIVE_INFINITY;
    const due: Call[] = [];
    for (let call = this.#first; call !== undefined; call = call.next) {
      if (call.deadline <= now) due.push(call);
      else if (call.deadline < earliest) earliest = call.deadline;
    }
    for (const call of due) this.giveUp(call, (outcome) => call.expired(outcome));
    if (this.#count > 0 && earliest < this.#timerAt) this.#arm(earliest);
  }
}

/** Creates the error for a call whose signal was aborted. */
export function aborted(signal: AbortSignal, outcome: Outcome | undefined): EraftError {
  const told = outcome === 'unknown' ? 'the write may still be applied' : 'nothing was changed';
  return new EraftError('ERAFT_ABORTED', `the call was aborted; ${told}`, { cause: signal.reason, outcome });
}
