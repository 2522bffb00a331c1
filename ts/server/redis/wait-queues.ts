// The clients of this node that wait for a key in a blocking command. Each such key has a watch on its shard's change
// log. A change *signals* waiters, which then repeat their command (blocked-client.ts).
//
// SAFETY: no wake-up is lost.
// Claim:   if a key can serve a waiter, that waiter or one ahead of it in its queue is eventually signalled.
// Why:     a waiter joins its queues before its first attempt. The watch delivers every change after its start, across
//          leader changes and splits. Every start, also after a gap, signals as a change does, which covers all earlier
//          changes. A signalled waiter either finds the key empty, or passes the signal on when it leaves.
// Assumes: a key that has nothing for one waiter has nothing for the others in the same queue.
// Limit:   a cross-shard transaction with over 8 MiB of writes records only the last change of each key. If that one is
//          silent, such as an XACK after an XADD, the stream's readers wait for its next change.
// Tested:  test/integration/redis/blocking.test.ts, test/integration/redis/wait-queues.test.ts
import { fromLatin1 } from '../../base/bytes.js';
import { type Clock, sleep, type Timer } from '../../base/clock.js';
import { KeyedMap } from '../../base/keyed-hash.js';
import { type FairShare, WORK_PER_REQUEST } from '../../kv/auth/quota.js';
import { CHANGE, type RawChange } from '../../proto/change-frames.js';
import { isSilent } from './keyspace-events.js';

/** A watch outlives its last waiter by this time, because a worker usually blocks on the same key again. */
const LINGER_MS = 1_000;
/** Lingering watches count towards no connection's memory, so their number is limited. */
const LINGERING_MAX = 1_024;
/** The delay before a failed watch starts again. */
const RESTART_DELAY_MS = 100;

export interface Waiter {
  /** Waiters with the same queue name compete for the same elements, so only the first of them is signalled. */
  readonly queueName: string;
  readonly wakesOnDelete: boolean;
  signal(key: string): void;
}

/** Starts a watch. The result yields all puts and deletions of `key` that are written after the promise resolves. */
export type WatchKey = (
  key: Buffer,
  signal: AbortSignal,
) => Promise<AsyncIterable<{ readonly changes: readonly Pick<RawChange, 'kind' | 'cause'>[] }>>;

interface AwaitedKey {
  readonly key: string;
  /** The non-empty queues by name, each in order of arrival. */
  readonly queues: KeyedMap<string, Set<Waiter>>;
  /** Undefined until a waiter has found nothing, so that a command that succeeds at once needs no change log. */
  watch?: AbortController;
  /** The restricted user whose command started the watch. */
  user?: FairShare | undefined;
  /** Continues a watch that has paused because there was no waiter. */
  resume?: () => void;
}

/** Keys are stored keys, with one character per byte. */
export class WaitQueues {
  readonly #watchKey: WatchKey;
  readonly #clock: Clock;
  readonly #keys = new KeyedMap<string, AwaitedKey>();
  readonly #lingering = new Map<AwaitedKey, Timer>();
  readonly #watchCounts = new WeakMap<FairShare, number>();

  constructor(watchKey: WatchKey, clock: Clock) {
    this.#watchKey = watchKey;
    this.#clock = clock;
  }

  join(key: string, waiter: Waiter): void {
    const awaited: AwaitedKey = this.#keys.get(key) ?? { key, queues: new KeyedMap() };
    this.#keys.set(key, awaited);
    awaited.queues.set(waiter.queueName, (awaited.queues.get(waiter.queueName) ?? new Set<Waiter>()).add(waiter));
  }

  /** Returns how many of the running watches `user` would have started, if it also waited for `keys`. */
  watchCountWith(user: FairShare, keys: readonly string[]): number {
    return (this.#watchCounts.get(user) ?? 0) + keys.filter((key) => this.#keys.get(key)?.watch === undefined).length;
  }

  #countWatch({ user }: AwaitedKey, delta: 1 | -1): void {
    if (user !== undefined) this.#watchCounts.set(user, (this.#watchCounts.get(user) ?? 0) + delta);
  }

  /** Ensures that the key is watched. A waiter calls this once its first attempt has found nothing. */
  watch(key: string, user?: FairShare): void {
    const awaited = this.#keys.get(key);
    if (awaited === undefined) return;
    this.#lingering.get(awaited)?.cancel();
    this.#lingering.delete(awaited);
    awaited.resume?.();
    if (awaited.watch !== undefined) return;
    awaited.watch = new AbortController();
    awaited.user = user;
    this.#countWatch(awaited, 1);
    user?.chargeWork(WORK_PER_REQUEST);
    void this.#follow(awaited, awaited.watch.signal);
  }

  /** @param passesSignal - True if the waiter was signalled for the key, and has not found it empty since. */
  leave(key: string, waiter: Waiter, passesSignal: boolean): void {
    const awaited = this.#keys.get(key);
    const queue = awaited?.queues.get(waiter.queueName);
    if (awaited === undefined || !queue?.delete(waiter)) return;
    if (passesSignal) firstOf(queue)?.signal(key);
    if (queue.size === 0) awaited.queues.delete(waiter.queueName);
    if (awaited.queues.size > 0 || this.#lingering.has(awaited)) return;
    const stop = (): void => this.#stop(awaited);
    if (awaited.watch === undefined || this.#lingering.size >= LINGERING_MAX) stop();
    else this.#lingering.set(awaited, this.#clock.after(LINGER_MS, stop));
  }

  /** Ends the key's watch. Any remaining waiters are in their first attempt, and start a new watch if they need one. */
  #stop(awaited: AwaitedKey): void {
    const { key, queues } = awaited;
    this.#lingering.delete(awaited);
    awaited.watch?.abort();
    this.#countWatch(awaited, -1);
    awaited.resume?.();
    if (queues.size === 0) this.#keys.delete(key);
    else this.#keys.set(key, { key, queues });
  }

  async #follow(awaited: AwaitedKey, signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      try {
        await this.#signalChanges(awaited, signal);
      } catch {
        if (signal.aborted) return;
        // If the shard is unavailable, the waiters' own attempts close their connections.
        signalQueues(awaited);
        await sleep(this.#clock, RESTART_DELAY_MS);
      }
    }
  }

  async #signalChanges(awaited: AwaitedKey, signal: AbortSignal): Promise<void> {
    const steps = await this.#watchKey(fromLatin1(awaited.key), signal);
    signalQueues(awaited);
    for await (const { changes } of steps) {
      // An XREADGROUP that finds nothing makes a silent change when it marks its consumer as seen, and must not wake
      // itself.
      if (changes.some((change) => change.kind === CHANGE.put && !isSilent(change))) signalQueues(awaited);
      else if (changes.some(({ kind }) => kind === CHANGE.delete)) signalQueues(awaited, /* isDeletion */ true);
      // No client waits for the key now, so stop reading the change log until one does.
      if (this.#lingering.has(awaited))
        await new Promise<void>((resolve) => {
          awaited.resume = resolve;
        });
      if (signal.aborted) return;
    }
  }
}

const firstOf = (queue: Set<Waiter>): Waiter | undefined => queue.values().next().value;

function signalQueues({ key, queues }: AwaitedKey, isDeletion = false): void {
  for (const [, queue] of queues) {
    const waiter = firstOf(queue);
    if (!isDeletion || waiter?.wakesOnDelete) waiter?.signal(key);
  }
}
