// Holds writes that cannot be routed yet, in call order. They wait for earlier writes or for a newer shard map.
import { EraftError } from '../../base/errors.js';
import type { Channel } from '../channel.js';
import type { Command } from '../options.js';
import type { WriteCall, WritePlace } from './call.js';
import { WriteIntake } from './intake.js';
import { type Backlog, type LooseWrite, WriteQueue } from './parcel.js';

export class WaitingWrites implements WritePlace {
  readonly #channel: Channel;
  readonly #backlog: Backlog;
  #writes = new Map<WriteCall, readonly Command[]>();

  constructor(channel: Channel, backlog: Backlog) {
    this.#channel = channel;
    this.#backlog = backlog;
  }

  get isEmpty(): boolean {
    return this.#writes.size === 0;
  }

  /**
   * Adds a new write. It passes through a temporary queue, so that it is validated and copied like any other write.
   * @throws EraftError if it exceeds a size limit.
   */
  take(call: WriteCall, commands: readonly Command[]): void {
    const queue = new WriteQueue(this.#backlog, () => undefined);
    new WriteIntake(this.#channel, queue).put(call, commands);
    for (const loose of queue.dissolve()) this.#enter(loose);
  }

  /** Adds writes that a pipeline has returned, and restores call order. */
  takeBack(writes: readonly LooseWrite[]): void {
    for (const loose of writes) this.#enter(loose);
    this.#writes = new Map([...this.#writes].sort(([a], [b]) => a.order - b.order));
  }

  #enter({ call, commands }: LooseWrite): void {
    call.place = this;
    this.#writes.set(call, commands);
    this.#backlog.enter(call);
  }

  /**
   * Calls `tryRoute` for each write in order, and removes those for which it returns true. A write does not count
   * towards the backlog during its `tryRoute` call.
   */
  offer(place: (call: WriteCall, commands: readonly Command[]) => boolean): void {
    for (const [call, commands] of this.#writes) {
      this.#backlog.leave(call);
      if (place(call, commands)) this.#writes.delete(call);
      else this.#backlog.enter(call);
    }
  }

  withdraw(call: WriteCall): 'not-applied' {
    this.#writes.delete(call);
    this.#backlog.leave(call);
    return 'not-applied';
  }

  get lastRefusal(): EraftError | undefined {
    if (!this.#channel.isUp) return this.#channel.lastReason;
    const why = "waiting for earlier writes to complete, or for the new location of the key's shard";
    return new EraftError('ERAFT_UNAVAILABLE', why);
  }
}
