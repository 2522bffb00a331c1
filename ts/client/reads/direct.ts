// Gets that the replica in this process answers within the call.
import type { Bytes, OwnBytes } from '../../base/bytes.js';
import { KiB } from '../../base/limits.js';
import { CONSISTENCY } from '../../proto/read-batch.js';
import type { ReadMode } from '../options.js';

/** undefined: there is no such key. null: it has to be read in the usual way. */
export type ReadAtOnce = (key: Bytes, isLinearizable: boolean) => OwnBytes | undefined | null;

/** In a row, and one more for each KiB of their values: about a millisecond. */
const READS_MAX = 1_024;
/** So many gets of one turn cost less as a batch, whose looks at memory overlap. */
const CROWD = 256;

/**
 * A promise that is resolved at once lets no timer fire and no socket be read. So after many of these, reads go the usual way until the
 * turn ends: a loop that waits for a value lets its writer run. They also do so after a miss, as more are likely to follow,
 * and as long as a crowd of callers fills batches.
 */
export class DirectReads {
  readonly #read: ReadAtOnce;
  #left = READS_MAX;
  /** Gets of this turn that went the usual way. */
  #declined = 0;

  constructor(read: ReadAtOnce) {
    this.#read = read;
  }

  get(key: Bytes, { consistency, minRevision }: ReadMode): ReturnType<ReadAtOnce> {
    const isLinearizable = consistency === CONSISTENCY.linearizable;
    if (this.#left <= 0 || (minRevision > 0 && !isLinearizable)) {
      this.#declined++;
      return null;
    }
    const value = this.#read(key, isLinearizable);
    this.#left = value === null ? 0 : this.#left - 1 - Math.floor((value?.length ?? 0) / KiB);
    return value;
  }

  endTurn(): void {
    this.#left = this.#declined < CROWD ? READS_MAX : 0;
    this.#declined = 0;
  }
}
