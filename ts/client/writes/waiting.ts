// Holds, in call order, the writes that cannot be handed to their shard's send pipeline yet. They wait for earlier
// writes, or for the client to learn where their shard is. They count towards the *backlog*, the total size of the
// client's unsent writes.
import { EraftError } from '../../base/errors.js';
import type { Channel } from '../channel.js';
import type { Command } from '../options.js';
import { type UnbatchedWrite, type WriteBacklog, WriteQueue } from './batch-queue.js';
import type { WriteCall, WriteLocation } from './call.js';
import { WriteEncoder } from './encoder.js';

export class WaitingWrites implements WriteLocation {
  readonly #channel: Channel;
  readonly #backlog: WriteBacklog;
  #writes = new Map<WriteCall, readonly Command[]>();

  constructor(channel: Channel, backlog: WriteBacklog) {
    this.#channel = channel;
    this.#backlog = backlog;
  }

  get isEmpty(): boolean {
    return this.#writes.size === 0;
  }

  /**
   * Adds a new write. It passes through a temporary queue, because enqueuing is what validates a write and copies its
   * bytes.
   * @throws EraftError if it exceeds a size limit.
   */
  add(call: WriteCall, commands: readonly Command[]): void {
    const queue = new WriteQueue(this.#backlog, /* lastError */ () => undefined);
    new WriteEncoder(this.#channel, queue).enqueue(call, commands);
    for (const write of queue.drain()) this.#insert(write);
  }

  /** Adds writes that a shard's pipeline has handed back unapplied, and restores call order. */
  addReturned(writes: readonly UnbatchedWrite[]): void {
    for (const write of writes) this.#insert(write);
    this.#writes = new Map([...this.#writes].sort(([a], [b]) => a.order - b.order));
  }

  #insert({ call, commands }: UnbatchedWrite): void {
    // The call remembers its holder, so that it can `withdraw` itself.
    call.location = this;
    this.#writes.set(call, commands);
    this.#backlog.add(call);
  }

  /**
   * Calls `tryRoute` for each write in order, and removes those for which it returns true. A write leaves the backlog
   * before its `tryRoute` call, because the pipeline that accepts it counts it again.
   */
  routeAll(tryRoute: (call: WriteCall, commands: readonly Command[]) => boolean): void {
    for (const [call, commands] of this.#writes) {
      this.#backlog.remove(call);
      if (tryRoute(call, commands)) this.#writes.delete(call);
      else this.#backlog.add(call);
    }
  }

  /** Moves the deadlines of the writes that were called after `earlier` by `ms`, but not past its own deadline. */
  extendDeadlinesAfter(earlier: WriteCall, ms: number): void {
    for (const call of this.#writes.keys())
      if (call.order > earlier.order && call.deadline < earlier.deadline)
        call.deadline = Math.min(call.deadline + ms, earlier.deadline);
  }

  /**
   * Removes a call that timed out or was aborted, and returns its outcome: a waiting write is known to be not applied.
   */
  withdraw(call: WriteCall): 'not-applied' {
    this.#writes.delete(call);
    this.#backlog.remove(call);
    return 'not-applied';
  }

  /** The cause to report if a waiting call times out. */
  get lastError(): EraftError | undefined {
    if (!this.#channel.isUp) return this.#channel.lastDownReason;
    const reason = "waiting for earlier writes to complete, or for the new location of the key's shard";
    return new EraftError('ERAFT_UNAVAILABLE', reason);
  }
}
