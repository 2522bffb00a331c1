// Counts the keys of each database for INFO. The store keeps no count, because a put does not read its key. Clients
// send INFO whenever they connect, so it waits only briefly, and a large store is counted slowly in the background.
import { sleep } from '../../base/clock.js';
import { splitStoredKey } from '../proto/databases.js';
import type { RedisContext } from './context.js';
import { toByteString } from './replies.js';

const KEYS_PER_STEP = 1_000;
/** A pass begins with this many steps without a pause. INFO waits for them, but no longer than `WAIT_MS_MAX`. */
const UNTHROTTLED_STEPS = 10;
const WAIT_MS_MAX = 250;
/**
 * After each further step, counting pauses for this multiple of the average step. After a pass, it pauses for this
 * multiple of the whole pass.
 */
const THROTTLE_FACTOR = 30;
/** A step that takes longer than this has probably waited for a leader, so the rest of its time does not count. */
const STEP_MS_MAX = 200;
/** A pass is suspended this long after the last INFO. */
const IDLE_AFTER_MS = 60_000;

interface Totals {
  keys: number;
  /** The number of keys with a TTL. */
  expires: number;
  /** The sum of their TTLs. */
  ttlMs: number;
}

/** One scan of all keys. */
interface Pass {
  /** Has holes for the empty databases. */
  readonly byDatabase: Totals[];
  lastKey?: Uint8Array;
  steps: number;
  elapsedMs: number;
}

type KeyCounterDeps = Pick<RedisContext, 'store' | 'clock' | 'logger'>;

export class KeyCounter {
  readonly #deps: KeyCounterDeps;
  #completed: Pass | undefined;
  #unfinished: Pass | undefined;
  /** Set while keys are being counted. It resolves when INFO should stop waiting. */
  #wait: Promise<void> | undefined;
  #recountAt = 0;
  #idleAt = 0;

  constructor(deps: KeyCounterDeps) {
    this.#deps = deps;
  }

  /** Returns the fields of the section Keyspace. They are lower bounds until the first pass has ended. */
  async fields(): Promise<Record<string, string>> {
    const now = this.#deps.clock.now();
    this.#idleAt = now + IDLE_AFTER_MS;
    if (now >= this.#recountAt) this.#wait ??= new Promise((resolve) => void this.#count(resolve));
    await this.#wait;
    const fields: Record<string, string> = {};
    (this.#completed ?? this.#unfinished)?.byDatabase.forEach(({ keys, expires, ttlMs }, database) => {
      fields[`db${database}`] = `keys=${keys},expires=${expires},avg_ttl=${expires && Math.round(ttlMs / expires)}`;
    });
    return fields;
  }

  async #count(stopWaiting: () => void): Promise<void> {
    const { clock, logger } = this.#deps;
    const timer = clock.after(WAIT_MS_MAX, stopWaiting);
    // The next INFO continues a pass that has failed.
    await this.#continuePass(stopWaiting).catch((error) => logger.debug('cannot count the keys for INFO', { error }));
    this.#wait = undefined;
    timer.cancel();
    stopWaiting();
  }

  async #continuePass(stopWaiting: () => void): Promise<void> {
    const { clock } = this.#deps;
    this.#unfinished ??= { byDatabase: [], steps: 0, elapsedMs: 0 };
    const pass = this.#unfinished;
    while (await this.#step(pass)) {
      // The store has about doubled since the last pass, so the unfinished count is the better estimate.
      if (this.#completed !== undefined && pass.steps >= 2 * this.#completed.steps) this.#completed = undefined;
      if (pass.steps < UNTHROTTLED_STEPS) continue;
      stopWaiting();
      await sleep(clock, (THROTTLE_FACTOR * pass.elapsedMs) / pass.steps);
      if (clock.now() >= this.#idleAt) return;
    }
    this.#completed = pass;
    this.#unfinished = undefined;
    const isCheap = pass.steps === 1 && pass.elapsedMs < STEP_MS_MAX;
    this.#recountAt = clock.now() + (isCheap ? 0 : THROTTLE_FACTOR * pass.elapsedMs);
  }

  /** Counts the next keys, and returns whether there may be more. */
  async #step(pass: Pass): Promise<boolean> {
    const { store, clock } = this.#deps;
    const startedAt = clock.now();
    const options = { keysOnly: true, limit: KEYS_PER_STEP, ...(pass.lastKey && { gt: pass.lastKey }) };
    let count = 0;
    for await (const page of store.scan(options).pages()) {
      count += page.length;
      for (const { key, ttlMs } of page) {
        const [database] = splitStoredKey(toByteString(key));
        pass.byDatabase[database] ??= { keys: 0, expires: 0, ttlMs: 0 };
        const totals = pass.byDatabase[database];
        totals.keys++;
        totals.expires += Number(ttlMs !== undefined);
        totals.ttlMs += ttlMs ?? 0;
        pass.lastKey = key;
      }
    }
    pass.steps++;
    pass.elapsedMs += Math.min(clock.now() - startedAt, STEP_MS_MAX);
    return count === KEYS_PER_STEP;
  }
}
