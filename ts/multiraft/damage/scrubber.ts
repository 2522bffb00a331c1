import type { Clock } from '../../base/clock.js';
import { formatRange } from '../../base/key-range.js';
import type { Logger } from '../../base/logger.js';
import { u32At } from '../../proto/integers.js';
import type { Storage } from '../../storage/index.js';
import type { Replica } from '../replica.js';
import type { RequestTags } from '../request-tags.js';

interface ScrubberOptions {
  readonly storage: Pick<Storage, 'damage'>;
  readonly tags: RequestTags;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly replicas: () => readonly Replica[];
}

/** Reads all data of this node, one shard at a time, to locate damage or to show that there is none. */
export class Scrubber {
  /** The keys that cannot be read, by group. */
  readonly damagedKeys = new Map<number, string>();
  /** When the latest pass ended. Undefined during a pass, and before the first. */
  finishedAt: number | undefined;
  readonly #options: ScrubberOptions;
  /** The replicas that the current pass has read. */
  #pass: WeakSet<Replica> | undefined;
  #isReading = false;
  /** The latest request to read one replica outside a pass. */
  readonly #requests = new WeakMap<Replica, { readonly id: number; isIntact: boolean }>();

  constructor(options: ScrubberOptions) {
    this.#options = options;
  }

  restart(): void {
    this.#pass = new WeakSet();
    this.finishedAt = undefined;
    this.advance();
  }

  /** Reads the next replica of the current pass. Also called on each tick, to repeat a read that has failed. */
  advance(): void {
    const pass = this.#pass;
    if (pass === undefined || this.#isReading) return;
    const { storage, tags, clock, replicas } = this.#options;
    const replica = replicas().find((other) => other.appliedIndex > 0 && !pass.has(other));
    if (replica === undefined) {
      this.#pass = undefined;
      this.finishedAt = clock.now();
      return;
    }
    this.#isReading = true;
    const tag = tags.register((error, bytes, start, end) => {
      this.#isReading = false;
      if (error !== undefined) return;
      if (end > start) this.#onDamaged(replica.groupId, bytes.subarray(start, end));
      pass.add(replica);
      this.advance();
    });
    storage.damage.scrub(replica.groupId, tag);
  }

  /** Starts to read one replica, once for each `id`. Returns true once the read has found it intact. */
  verify(replica: Replica, id: number): boolean {
    const previous = this.#requests.get(replica);
    if (previous?.id === id) return previous.isIntact;
    const request = { id, isIntact: false };
    this.#requests.set(replica, request);
    const tag = this.#options.tags.register((error, _, start, end) => {
      request.isIntact = error === undefined && end === start;
      if (error !== undefined && this.#requests.get(replica) === request) this.#requests.delete(replica);
    });
    this.#options.storage.damage.scrub(replica.groupId, tag);
    return false;
  }

  /** @param range - The response of `DamageStore.scrub`: length of the first key u32, first key, end key. */
  #onDamaged(group: number, range: Uint8Array): void {
    const firstStart = Uint32Array.BYTES_PER_ELEMENT;
    const firstEnd = firstStart + u32At(range, 0);
    const keys = formatRange({ first: range.subarray(firstStart, firstEnd), end: range.subarray(firstEnd) });
    if (!this.damagedKeys.has(group)) this.#options.logger.error('a key range is damaged', { group, keys });
    this.damagedKeys.set(group, keys);
  }
}
