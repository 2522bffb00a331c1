// The client side of a distributed lock: waits in the queue, renews the lock while it is held, and releases it.
//
// SAFETY: a running holder learns that it has lost the lock before another client can acquire it.
// Claim:   `lost` aborts less than `ttlMs` after the last confirmed renewal was sent.
// Why:     the cluster counts `ttlMs` of log time from that renewal's log entry, which was created after the renewal
//          was sent. Log time never advances faster than the leader's clock.
// Assumes: clock drift and timer delays add up to less than a fifth of `ttlMs`. The claim does not hold for a paused
//          process; only the fencing token protects against that.
// Tested:  test/scenarios/locks.test.ts
import { type Bytes, copyBytes, demandBytes } from '../base/bytes.js';
import type { Timer } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import { CHANGE, type HistoryPlace } from '../proto/change-frames.js';
import { COMMAND, drawSecret } from '../proto/command-batch.js';
import { onAbort } from './abort.js';
import { aborted } from './call.js';
import type { Held, LockOptions } from './key-value.js';
import { command, demandInteger, demandNames, flagOf, signalOf, TIMEOUT_MS_MAX, timeoutOf } from './options.js';
import { rangeOf } from './range.js';
import { shown } from './shown.js';
import { askHistory, type HistoryParts, isHistoryLost, mayPass, pause, type Told, tell } from './watches/history.js';

const TTL_MS = { default: 10_000, min: 100 };
/** Fractions of the TTL: the holder renews after the first, and considers the lock lost after the second. */
const RENEW_AFTER = 0.25;
const RELY_FOR = 0.8;
const PAUSE_MS = 50;
/**
 * A grant that arrives after half of its TTL has passed is requested again. Such retries block other clients, so their
 * number is limited.
 */
const LATE_GRANTS_MAX = 3;
/** The longest timeout of one long-poll request. A request that the client abandons stays on the node until then. */
const WAIT_MS_MAX = 20_000;
const NAMES = ['ttlMs', 'value', 'wait', 'signal', 'timeoutMs'];
/** The fixed fields of the change-log request that waits for a notification that this waiter is next. */
const TURNS = { unsent: new Uint8Array(0), kinds: 1 << CHANGE.turn, pageBytes: 0, keysOnly: true, waits: true };

/** Validates the arguments and acquires the lock. Implements `KeyValue.lock`. */
export async function lock(parts: HistoryParts, name: Bytes, o: LockOptions = {}): Promise<Held> {
  demandBytes(name, 'name');
  demandNames('lock', o, NAMES);
  const { ttlMs = TTL_MS.default, value = '' } = o;
  demandInteger(ttlMs, 'ttlMs', TTL_MS.min, TIMEOUT_MS_MAX);
  demandBytes(value, 'value');
  const waits = flagOf(o.wait ?? true, 'wait');
  const deadline = parts.clock.now() + timeoutOf(o.timeoutMs, waits ? Number.POSITIVE_INFINITY : parts.timeoutMs);
  const signal = signalOf(o);
  if (signal?.aborted) throw aborted(signal, 'not-applied');
  return await new Claim(parts, copyBytes(name), ttlMs, signal).acquire(copyBytes(value), deadline, waits);
}

/** One attempt to acquire a lock, from queueing until release. A random id identifies it to the cluster. */
class Claim {
  readonly #parts: HistoryParts;
  readonly #name: Uint8Array;
  readonly #ttlMs: number;
  readonly #id: Uint8Array;
  readonly #over = new AbortController();
  readonly #stopListening: () => void;
  readonly #onClose = (): void =>
    void this.#end(
      new EraftError('ERAFT_CLOSED', 'the store was closed, which released its locks', { outcome: 'not-applied' }),
    );
  #reliedOnUntil = 0;
  #timers: readonly Timer[] = [];
  #released: Promise<unknown> | undefined;

  constructor(parts: HistoryParts, name: Uint8Array, ttlMs: number, signal: AbortSignal | undefined) {
    this.#parts = parts;
    this.#name = name;
    this.#ttlMs = ttlMs;
    this.#id = Buffer.concat([drawSecret(parts.secretRandom), drawSecret(parts.secretRandom)]);
    this.#stopListening = onAbort(signal, () => void (signal && this.#end(aborted(signal, 'not-applied'))));
    parts.atClose.add(this.#onClose);
  }

  async acquire(value: Uint8Array, deadline: number, waits: boolean): Promise<Held> {
    try {
      return this.#held(await this.#wait(Buffer.concat([this.#id, value]), deadline, waits));
    } catch (error) {
      void this.#end(error);
      throw this.#over.signal.reason;
    }
  }

  /**
   * Repeats the lock command until the lock is granted, and returns the fencing token. Each repetition renews this
   * request's place in the queue.
   */
  async #wait(request: Uint8Array, deadline: number, waits: boolean): Promise<number> {
    const { clock } = this.#parts;
    let isTaken = false;
    let lateGrants = 0;
    let failure: EraftError | undefined;
    for (let sentAt = clock.now(); sentAt < deadline; sentAt = clock.now()) {
      const told = await this.#ask(
        COMMAND.lock,
        request,
        Math.min(deadline, sentAt + Math.max(this.#ttlMs, this.#parts.timeoutMs)),
      );
      if (EraftError.is(told)) failure = told;
      else if (told.place !== undefined) {
        isTaken = true;
        if (!waits) break;
        await this.#turn(told.place, Math.min(deadline, sentAt + RENEW_AFTER * this.#ttlMs));
      } else if (told.number > 0 && clock.now() - sentAt < this.#ttlMs / 2) {
        this.#rely(sentAt);
        return told.number;
      } else if (++lateGrants === LATE_GRANTS_MAX) {
        throw this.#notTaken(
          `the cluster took ${Math.round(clock.now() - sentAt)} ms to respond. Use a ttlMs that is many times longer`,
        );
      }
    }
    if (isTaken)
      throw new EraftError(
        'ERAFT_LOCK_TAKEN',
        `cannot acquire lock ${shown(this.#name)}: it is held or has earlier waiters, or an ordinary key with this name exists`,
      );
    const why = failure?.retryable === true ? failure.message : 'the cluster did not respond in time';
    throw this.#notTaken(why, failure);
  }

  #notTaken(why: string, cause?: unknown): EraftError {
    return new EraftError('ERAFT_UNAVAILABLE', `cannot acquire lock ${shown(this.#name)}: ${why}`, { cause });
  }

  /**
   * Long-polls the shard's change log until the lock is free for this request, the shard splits, or `until` is reached.
   */
  async #turn(place: HistoryPlace, until: number): Promise<void> {
    const { clock, deadlines } = this.#parts;
    const request = { ...place, ...rangeOf({ gte: this.#id, lte: this.#id }), ...TURNS };
    const enough = new AbortController();
    const stop = onAbort(this.#over.signal, () => enough.abort());
    const timer = deadlines.after(Math.max(1, Math.ceil(until - clock.now())), () => enough.abort());
    try {
      await askHistory(
        this.#parts,
        request,
        Math.min(until + WAIT_MS_MAX / 5, clock.now() + WAIT_MS_MAX),
        enough.signal,
      );
    } catch (error) {
      if (!enough.signal.aborted && !mayPass(error) && !isHistoryLost(error)) throw error;
    } finally {
      timer.cancel();
      stop();
    }
  }

  /** Submits a lock command. After a transient error, waits briefly and returns the error instead of throwing it. */
  async #ask(kind: number, value: Uint8Array, deadline: number): Promise<Told | EraftError> {
    const { signal } = this.#over;
    try {
      return await tell(this.#parts, command(kind, this.#name, value, this.#ttlMs), deadline, signal);
    } catch (error) {
      if (!mayPass(error)) throw error;
      await pause(this.#parts, Math.max(1, Math.min(PAUSE_MS, (deadline - this.#parts.clock.now()) / 4)));
      return error;
    }
  }

  /**
   * Restarts the renewal and expiry timers after a successful grant or renewal that was sent at `sentAt`. Throws the
   * abort reason if this request has already ended.
   */
  #rely(sentAt: number): void {
    this.#over.signal.throwIfAborted();
    const { clock, deadlines } = this.#parts;
    const after = (part: number, run: () => void): Timer =>
      deadlines.after(Math.max(1, sentAt + part * this.#ttlMs - clock.now()), run);
    this.#reliedOnUntil = sentAt + RELY_FOR * this.#ttlMs;
    for (const timer of this.#timers) timer.cancel();
    this.#timers = [
      after(RENEW_AFTER, () => void this.#renew().catch((error) => this.#end(error))),
      after(RELY_FOR, () => this.#lapse()),
    ];
  }

  async #renew(): Promise<void> {
    for (;;) {
      const sentAt = this.#parts.clock.now();
      const told = await this.#ask(COMMAND.renew, this.#id, this.#reliedOnUntil);
      if (EraftError.is(told)) continue;
      if (told.number === 0) throw this.#loss('was lost: its key expired, or was overwritten or deleted');
      return this.#rely(sentAt);
    }
  }

  #lapse(): void {
    void this.#end(this.#loss(`was lost: it could not be renewed within ${RELY_FOR * this.#ttlMs} ms`));
  }

  #loss(what: string): EraftError {
    return new EraftError('ERAFT_LOCK_LOST', `lock ${shown(this.#name)} ${what}. Stop the work that it protects`);
  }

  #held(token: number): Held {
    const release = (): Promise<void> => this.#end(this.#loss('was released'));
    const lost = (): AbortSignal => {
      // Check the time here too, because the expiry timer cannot fire while the caller blocks the event loop.
      if (this.#parts.clock.now() >= this.#reliedOnUntil) this.#lapse();
      return this.#over.signal;
    };
    return {
      token,
      get lost() {
        return lost();
      },
      release,
      [Symbol.asyncDispose]: release,
    };
  }

  /**
   * Releases the lock or leaves its queue. If the unlock command is lost, the lock or queue entry expires after its
   * TTL.
   */
  async #end(reason: unknown): Promise<void> {
    if (!this.#over.signal.aborted) {
      const { clock, timeoutMs, atClose } = this.#parts;
      for (const timer of this.#timers) timer.cancel();
      this.#stopListening();
      atClose.delete(this.#onClose);
      const deadline = clock.now() + Math.min(timeoutMs, this.#ttlMs);
      this.#released = tell(this.#parts, command(COMMAND.unlock, this.#name, this.#id), deadline).catch(
        () => undefined,
      );
      this.#over.abort(reason); // Listeners run before the unlock command is sent at the end of the turn.
    }
    await this.#released;
  }
}
