// Tracks API calls from their start until their promise is settled, and enforces their timeouts and abort signals. A
// *turn* is one iteration of the event loop. The `Outcome` of a failed write says whether it is known to be not
// applied, or may have been applied.
import type { Clock, Timer } from '../base/clock.js';
import { EraftError, type Outcome } from '../base/errors.js';

/**
 * One API call. It is settled exactly once: by a response, its deadline, its abort signal or the closing of the client.
 */
export abstract class Call {
  /** The time at which the call times out, on the clock of `PendingCalls`. It may be extended, but not shortened. */
  deadline: number;
  isSettled = false;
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
   * Removes the call from the send queue or the request batch that holds it. Called before the call is rejected without
   * a response.
   *
   * @returns The outcome if the call is a write, and otherwise undefined.
   */
  abstract withdraw(): Outcome | undefined;

  /** Creates the error with which the call is rejected at its deadline. */
  abstract timeoutError(outcome: Outcome | undefined): EraftError;

  /** Rejects the promise. Only `PendingCalls` calls this; other code must use `PendingCalls.reject`. */
  rejectNow(error: unknown): void {
    this.#reject(error);
  }
}

/**
 * The calls that use one abort signal. They share one listener, because Node.js warns of a leak when a signal has more
 * than ten listeners.
 */
class SignalSubscription {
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
  readonly #signals = new Map<AbortSignal, SignalSubscription>();
  #timer: Timer | undefined;
  #timerDeadline = Number.POSITIVE_INFINITY;
  #onIdle: (() => void) | undefined;
  readonly #requestEndOfTurn: () => void;

  /**
   * @param clock - A clock whose timers keep the process alive.
   * @param requestEndOfTurn - Schedules a call to `endTurn` at the end of the current turn. Default: calls it at once.
   */
  constructor(clock: Clock, requestEndOfTurn?: () => void) {
    this.#clock = clock;
    this.#requestEndOfTurn = requestEndOfTurn ?? (() => this.endTurn());
  }

  get count(): number {
    return this.#count;
  }

  /**
   * A lower bound on the deadlines of all pending calls: the time for which the timer is set, or Infinity if it is not
   * set.
   */
  get earliestDeadline(): number {
    return this.#timerDeadline;
  }

  /** Tracks a call until it is settled. The caller must check first that `signal` is not already aborted. */
  add(call: Call, signal: AbortSignal | undefined): void {
    call.previous = this.#last;
    if (this.#last === undefined) this.#first = call;
    else this.#last.next = call;
    this.#last = call;
    this.#count++;
    if (call.deadline < this.#timerDeadline) this.#armTimer(call.deadline);
    if (signal !== undefined) this.#subscribeToSignal(call, signal);
  }

  #subscribeToSignal(call: Call, signal: AbortSignal): void {
    call.signal = signal;
    let subscription = this.#signals.get(signal);
    if (subscription === undefined) {
      subscription = new SignalSubscription(signal, (calls) => {
        for (const abortedCall of calls) this.cancel(abortedCall, (outcome) => abortError(signal, outcome));
      });
      this.#signals.set(signal, subscription);
    }
    subscription.calls.add(call);
  }

  #unsubscribeFromSignal(call: Call, signal: AbortSignal): void {
    const subscription = this.#signals.get(signal);
    subscription?.calls.delete(call);
    if (subscription === undefined || subscription.calls.size > 0) return;
    subscription.stop();
    this.#signals.delete(signal);
  }

  /**
   * Marks a call as settled and stops tracking it.
   *
   * @returns False if it was already settled, in which case the caller must not resolve or reject it.
   */
  settle(call: Call): boolean {
    if (call.isSettled) return false;
    call.isSettled = true;
    if (call.previous === undefined) this.#first = call.next;
    else call.previous.next = call.next;
    if (call.next === undefined) this.#last = call.previous;
    else call.next.previous = call.previous;
    call.previous = undefined;
    call.next = undefined;
    if (call.signal !== undefined) this.#unsubscribeFromSignal(call, call.signal);
    this.#count--;
    if (this.#count === 0) this.#handleIdle();
    return true;
  }

  reject(call: Call, error: unknown): void {
    if (this.settle(call)) call.rejectNow(error);
  }

  /** Withdraws a call and rejects it with the error that `createError` returns for its outcome. */
  cancel(call: Call, createError: (outcome: Outcome | undefined) => EraftError): void {
    if (call.isSettled) return;
    const outcome = call.withdraw();
    this.reject(call, createError(outcome));
    this.#requestEndOfTurn(); // Queued calls that waited behind this one can be sent at the end of the turn.
  }

  cancelAll(createError: (outcome: Outcome | undefined) => EraftError): void {
    while (this.#first !== undefined) this.cancel(this.#first, createError);
  }

  /** Calls `callback` once, as soon as no call is pending, which may be immediately. Replaces an earlier callback. */
  whenIdle(callback: () => void): void {
    this.#onIdle = callback;
    if (this.#count === 0) this.#handleIdle();
  }

  /**
   * Cancels the deadline timer if no call is pending. `settle` does not cancel the timer itself, because another call
   * usually starts in the same turn and can reuse it.
   */
  endTurn(): void {
    if (this.#count > 0 || this.#timer === undefined) return;
    this.#timer.cancel();
    this.#timer = undefined;
    this.#timerDeadline = Number.POSITIVE_INFINITY;
  }

  #handleIdle(): void {
    if (this.#timer !== undefined) this.#requestEndOfTurn();
    const callback = this.#onIdle;
    this.#onIdle = undefined;
    callback?.();
  }

  #armTimer(deadline: number): void {
    this.#timer?.cancel();
    this.#timerDeadline = deadline;
    this.#timer = this.#clock.after(Math.max(1, Math.ceil(deadline - this.#clock.now())), () => this.#expireCalls());
  }

  /**
   * Rejects all calls that are past their deadline, and sets the timer for the earliest remaining one. Scanning every
   * call is affordable, because the timer normally fires only about once per timeout period, however many calls are
   * made.
   */
  #expireCalls(): void {
    this.#timer = undefined;
    this.#timerDeadline = Number.POSITIVE_INFINITY;
    const now = this.#clock.now();
    let earliest = Number.POSITIVE_INFINITY;
    const due: Call[] = [];
    for (let call = this.#first; call !== undefined; call = call.next) {
      if (call.deadline <= now) due.push(call);
      else if (call.deadline < earliest) earliest = call.deadline;
    }
    // Calls that start during these rejections may set the timer themselves.
    for (const call of due) this.cancel(call, (outcome) => call.timeoutError(outcome));
    if (this.#count > 0 && earliest < this.#timerDeadline) this.#armTimer(earliest);
  }
}

/** Creates the error for a call whose signal was aborted. */
export function abortError(signal: AbortSignal, outcome: Outcome | undefined): EraftError {
  const effect = outcome === 'unknown' ? 'the write may still be applied' : 'nothing was changed';
  return new EraftError('ERAFT_ABORTED', `the call was aborted; ${effect}`, { cause: signal.reason, outcome });
}
