// The clients of this thread that wait for a key in a blocking command. Each such key has a watch on its shard's change
// log. A change *signals* waiters, which then repeat their command (blocked-client.ts).
//
// A queue may have parts on several listener threads. Each waiter draws a *ticket* from a counter that they share. Each
// thread announces the ticket of its first waiter, and defers its signal while another thread has a lower one. So the
// client that has waited longest on the node is served first.
//
// SAFETY: no wake-up is lost.
// Claim:   if a key can serve a waiter, that waiter or one ahead of it in its queue is eventually signalled.
// Why:     a waiter joins its queues before its first attempt. The watch delivers every change after its start, across
//          leader changes and splits. Every start, also after a gap, signals as a change does, which covers all earlier
//          changes. A signalled waiter either finds the key empty, or passes the signal on when it leaves. A signal
//          is deferred only for an earlier waiter, whose thread watches the key too, and only until that one leaves.
// Assumes: a key that has nothing for one waiter has nothing for the others in the same queue.
// Tested:  test/integration/redis/blocking.test.ts, test/integration/redis/wait-queues.test.ts
import { fromLatin1 } from '../../base/bytes.js';
import { type Clock, sleep, type Timer } from '../../base/clock.js';
import { FanOutPacer } from '../../base/fan-out-pacer.js';
import { invariant } from '../../base/invariant.js';
import { KeyedMap } from '../../base/keyed-hash.js';
import { KiB } from '../../base/limits.js';
import { type FairShare, WORK_PER_REQUEST } from '../../kv/auth/quota.js';
import { CHANGE, type RawChange } from '../../proto/change-frames.js';
import type { SharedCounts } from '../../server/common/shared-counts.js';
import { isSilent } from './keyspace-events.js';
import type { Siblings } from './siblings.js';

/** A watch outlives its last waiter by this time, because a worker usually blocks on the same key again. */
const LINGER_MS = 1_000;
/** Lingering watches count towards no connection's memory, so their number is limited. */
const LINGERING_MAX = 1_024;
/** The delay before a failed watch starts again. */
const RESTART_DELAY_MS = 100;
/** The work of sending a ticket to one other thread and receiving it there, without copying the key. */
const ANNOUNCEMENT_WORK = 4 * KiB;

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

interface Queue {
  /** Identifies the key and the queue name on all threads. */
  readonly id: string;
  readonly key: string;
  readonly name: string;
  /** The waiters and their tickets, in order of arrival. */
  readonly waiters: Map<Waiter, number>;
  /** The ticket that the other threads know as the first. Undefined until a waiter has found nothing. */
  announced: number | undefined;
  isSignalDeferred: boolean;
}

interface AwaitedKey {
  readonly key: string;
  /** The non-empty queues by name. */
  readonly queues: KeyedMap<string, Queue>;
  /** Undefined until a waiter has found nothing, so that a command that succeeds at once needs no change log. */
  watch?: AbortController;
  /** The restricted user whose command started the watch. */
  user?: FairShare | undefined;
  /** Continues a watch that has paused because there was no waiter. */
  resume?: () => void;
}

interface WaitQueuesDeps {
  readonly clock: Clock;
  readonly siblings: Siblings;
  readonly counts: SharedCounts;
}

/** Keys are stored keys, with one character per byte. */
export class WaitQueues {
  /** Paces the attempts of the signalled waiters of each key. All readers of a stream are signalled together. */
  readonly attempts: FanOutPacer<string>;
  readonly #watchKey: WatchKey;
  readonly #deps: WaitQueuesDeps;
  readonly #keys = new KeyedMap<string, AwaitedKey>();
  readonly #lingering = new Map<AwaitedKey, Timer>();
  /** By the id of a queue, the first ticket of each other thread that has waiters in it. */
  readonly #siblingTickets = new KeyedMap<string, Map<number, number>>();
  readonly #announceToSiblings: (key: string, name: string, thread: number, ticket: number | undefined) => void;

  constructor(watchKey: WatchKey, deps: WaitQueuesDeps) {
    this.#watchKey = watchKey;
    this.#deps = deps;
    this.attempts = new FanOutPacer(deps.clock);
    this.#announceToSiblings = deps.siblings.update('first waiter', this.#onAnnounced.bind(this));
  }

  join(key: string, waiter: Waiter): void {
    const { queueName } = waiter;
    const awaited: AwaitedKey = this.#keys.get(key) ?? { key, queues: new KeyedMap() };
    const queue = awaited.queues.get(queueName) ?? newQueue(key, queueName);
    this.#keys.set(key, awaited);
    awaited.queues.set(queueName, queue);
    queue.waiters.set(waiter, this.#deps.counts.redisLastTicket.add(1));
  }

  /** Returns how many of the node's running watches `user` would have started, if it also waited for `keys`. */
  watchCountWith(user: FairShare, keys: readonly string[]): number {
    return user.usage.blockingWatches.value + keys.filter((key) => this.#keys.get(key)?.watch === undefined).length;
  }

  /** Ensures that the key is watched. A waiter calls this once its first attempt has found nothing. */
  watch(key: string, waiter: Waiter, user?: FairShare): void {
    const { queueName } = waiter;
    const awaited = this.#keys.get(key);
    const queue = awaited?.queues.get(queueName);
    invariant(
      awaited !== undefined && queue?.waiters.has(waiter) === true,
      'a waiter joins its queues before it waits',
    );
    // A waiter causes up to two announcements: now, and when it leaves.
    user?.chargeWork(2 * this.#deps.siblings.count * (ANNOUNCEMENT_WORK + queue.id.length));
    this.#announce(queue);
    this.#lingering.get(awaited)?.cancel();
    this.#lingering.delete(awaited);
    awaited.resume?.();
    if (awaited.watch !== undefined) return;
    awaited.watch = new AbortController();
    awaited.user = user;
    user?.usage.blockingWatches.add(1);
    user?.chargeWork(WORK_PER_REQUEST);
    void this.#follow(awaited, awaited.watch.signal);
  }

  /** @param passesSignal - True if the waiter was signalled for the key, and has not found it empty since. */
  leave(key: string, waiter: Waiter, passesSignal: boolean): void {
    const awaited = this.#keys.get(key);
    const queue = awaited?.queues.get(waiter.queueName);
    if (awaited === undefined || !queue?.waiters.delete(waiter)) return;
    if (queue.announced !== undefined) this.#announce(queue);
    if (passesSignal) this.#signal(queue);
    if (queue.waiters.size === 0) awaited.queues.delete(waiter.queueName);
    if (awaited.queues.size > 0 || this.#lingering.has(awaited)) return;
    const stop = (): void => this.#stop(awaited);
    if (awaited.watch === undefined || this.#lingering.size >= LINGERING_MAX) stop();
    else this.#lingering.set(awaited, this.#deps.clock.after(LINGER_MS, stop));
  }

  #announce(queue: Queue): void {
    const ticket = queue.waiters.values().next().value;
    if (ticket === queue.announced) return;
    queue.announced = ticket;
    this.#announceToSiblings(queue.key, queue.name, this.#deps.siblings.thread, ticket);
  }

  #onAnnounced(key: string, name: string, thread: number, ticket: number | undefined): void {
    const id = queueId(key, name);
    const tickets = this.#siblingTickets.get(id) ?? new Map<number, number>();
    if (ticket === undefined) tickets.delete(thread);
    else tickets.set(thread, ticket);
    if (tickets.size === 0) this.#siblingTickets.delete(id);
    else this.#siblingTickets.set(id, tickets);
    const queue = this.#keys.get(key)?.queues.get(name);
    if (queue?.isSignalDeferred) this.#signal(queue);
  }

  #signal(queue: Queue): void {
    const [waiter, ticket = 0] = queue.waiters.entries().next().value ?? [];
    const others = this.#siblingTickets.get(queue.id)?.values() ?? [];
    queue.isSignalDeferred = Math.min(...others) < ticket;
    if (!queue.isSignalDeferred) waiter?.signal(queue.key);
  }

  #signalQueues({ queues }: AwaitedKey, isDeletion = false): void {
    this.#deps.siblings.receiveUpdates();
    for (const [, queue] of queues)
      if (!isDeletion || queue.waiters.keys().next().value?.wakesOnDelete) this.#signal(queue);
  }

  /** Ends the key's watch. Any remaining waiters are in their first attempt, and start a new watch if they need one. */
  #stop(awaited: AwaitedKey): void {
    const { key, queues } = awaited;
    this.#lingering.delete(awaited);
    awaited.watch?.abort();
    awaited.user?.usage.blockingWatches.add(-1);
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
        this.#signalQueues(awaited);
        await sleep(this.#deps.clock, RESTART_DELAY_MS);
      }
    }
  }

  async #signalChanges(awaited: AwaitedKey, signal: AbortSignal): Promise<void> {
    const steps = await this.#watchKey(fromLatin1(awaited.key), signal);
    this.#signalQueues(awaited);
    for await (const { changes } of steps) {
      // An XREADGROUP that finds nothing makes a silent change when it marks its consumer as seen, and must not wake
      // itself.
      if (changes.some((change) => change.kind === CHANGE.put && !isSilent(change))) this.#signalQueues(awaited);
      else if (changes.some(({ kind }) => kind === CHANGE.delete)) this.#signalQueues(awaited, /* isDeletion */ true);
      // No client waits for the key now, so stop reading the change log until one does.
      if (this.#lingering.has(awaited))
        await new Promise<void>((resolve) => {
          awaited.resume = resolve;
        });
      if (signal.aborted) return;
    }
  }
}

const queueId = (key: string, name: string): string => `${name.length} ${name}${key}`;

function newQueue(key: string, name: string): Queue {
  return { id: queueId(key, name), key, name, waiters: new Map(), announced: undefined, isSignalDeferred: false };
}
