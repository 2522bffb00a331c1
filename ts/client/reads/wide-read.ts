// One getMany call whose keys span several shards. It reads in rounds; a round sends one read to each shard in
// parallel.
import { type Bytes, copyBytes, type OwnBytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import type { EntryReader } from '../../proto/entries.js';
import type { PendingCalls } from '../call.js';
import type { Shard } from '../shards.js';
import { ReadCall, type ReadPlace } from './call.js';
import { answerTooLarge, type ReadKind } from './pipeline.js';

/** The result of one round, in the order of the call's keys. */
export interface Sight {
  /**
   * For an existing key, its revision. For a missing key, its negated absence marker, which changes whenever the key
   * may have been written. Zero if there is no version to compare.
   */
  readonly versions: number[];
  readonly values: (OwnBytes | undefined)[];
  bytes: number;
}

export interface WideParts {
  readonly pending: PendingCalls;
  /** Returns the limit on the total size of a call's values, which is the same as for a single shard. */
  bytesMax(): number;
  /** Submits a read to one shard. @throws EraftError if the read is not accepted. */
  submit(shard: Shard, call: ReadCall, keys: readonly Bytes[], kind: ReadKind, signal: AbortSignal | undefined): void;
}

/** The read of one shard's keys within a round. */
export class PartCall extends ReadCall {
  readonly #places: readonly number[];
  readonly #sight: Sight;

  constructor(
    whole: ReadCall,
    places: readonly number[],
    sight: Sight,
    resolve: () => void,
    reject: (error: unknown) => void,
  ) {
    super(whole.deadline, resolve, reject, 'entries', whole.codec, places, places.length);
    this.#places = places;
    this.#sight = sight;
  }

  override take(entries: EntryReader): void {
    const sight = this.#sight;
    for (const place of this.#places) {
      entries.next();
      sight.versions[place] = entries.present ? entries.revision : -entries.revision;
      if (entries.present) sight.values[place] = entries.copyValue();
      sight.bytes += entries.valueBytes;
    }
  }
}

export class WideRead implements ReadPlace {
  readonly call: ReadCall;
  readonly keys: readonly Uint8Array[];
  /** The error of the last failed attempt to open a cross-shard snapshot. */
  refusal: EraftError | undefined;
  readonly #parts: WideParts;
  #round: PartCall[] = [];

  constructor(parts: WideParts, call: ReadCall, keys: readonly Bytes[]) {
    this.#parts = parts;
    this.call = call;
    this.keys = keys.map(copyBytes);
    call.place = this;
  }

  get lastRefusal(): EraftError | undefined {
    return this.#round.find(({ done }) => !done)?.place?.lastRefusal ?? this.refusal;
  }

  /**
   * Reads all keys once. Rejects with the same errors as a single-shard read.
   *
   * @returns Undefined if the round must be repeated, because a route was stale or the snapshot was lost.
   */
  round(shards: { of(key: Bytes): Shard | undefined }, kind: ReadKind): Promise<Sight | undefined> {
    const { pending } = this.#parts;
    const groups = new Map<number, { shard: Shard; places: number[]; keys: Bytes[] }>();
    for (const [place, key] of this.keys.entries()) {
      const shard = shards.of(key);
      if (shard === undefined) return Promise.resolve(undefined);
      const group = groups.get(shard.group) ?? { shard, places: [], keys: [] };
      groups.set(shard.group, group);
      group.places.push(place);
      group.keys.push(key);
    }
    const sight: Sight = { versions: new Array(this.keys.length), values: new Array(this.keys.length), bytes: 0 };
    const round: PartCall[] = [];
    this.#round = round;
    return new Promise((resolve, reject) => {
      let left = groups.size;
      const fail = (error: unknown): void => {
        for (const part of round) pending.settle(part);
        if (EraftError.is(error) && MOVED.includes(error.code)) resolve(undefined);
        else reject(error);
      };
      const onPart = (): void => {
        if (sight.bytes > this.#parts.bytesMax()) fail(answerTooLarge(sight.bytes, this.#parts.bytesMax()));
        else if (--left === 0) resolve(sight);
      };
      try {
        for (const { shard, places, keys } of groups.values()) {
          const part = new PartCall(this.call, places, sight, onPart, fail);
          this.#parts.submit(shard, part, keys, kind, this.call.signal);
          round.push(part);
        }
      } catch (error) {
        fail(error);
      }
    });
  }

  /** Resolves the call with the result of a round. @throws TypeError for invalid UTF-8. */
  answer({ values, versions }: Sight): void {
    const { call } = this;
    const entries = call.keys.map((key, i) => {
      const value = values[i];
      return value && { key, value: call.codec.value(value), revision: versions[i] };
    });
    if (this.#parts.pending.settle(call)) call.resolve(entries);
  }
}

const MOVED = ['ERAFT_NOT_HERE', 'ERAFT_SNAPSHOT_LOST'];
