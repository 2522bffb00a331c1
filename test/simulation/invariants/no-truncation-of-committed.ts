import type { WalSubmission } from '../disk-image.js';
import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * A committed entry is never overwritten or truncated on a disk that has it. Writing entries to the WAL (`onSubmit`)
 * implicitly truncates the log after the last entry written. `image` is the simulator's model of the disk. `committed`
 * has entry `index` at `index - 1`.
 *
 * Source: Ongaro & Ousterhout 2014, §5.4; for such bugs see RaftOS#26 and CCF#5674.
 */
export class NoTruncationOfCommitted implements Invariant {
  readonly #context: GroupContext;

  constructor(context: GroupContext) {
    this.#context = context;
  }

  onSubmit({ id, image }: TrackedReplica, { headers }: WalSubmission): void {
    const { committed } = this.#context;
    for (const { index, term } of headers) {
      const committedEntry = committed[index - 1];
      if (committedEntry === undefined) return;
      if (committedEntry.term !== term && image.hasDurable(index, committedEntry.term))
        this.#context.fail(
          'NoTruncationOfCommitted',
          `replica ${id} overwrites committed entry ${index} of term ${committedEntry.term} with one of term ${term}`,
        );
    }
    const last = headers.at(-1);
    const durableIndex = image.durable.length;
    if (last === undefined || last.index >= durableIndex) return;
    const firstTruncated = committed[last.index];
    if (firstTruncated !== undefined && image.hasDurable(last.index + 1, firstTruncated.term))
      this.#context.fail(
        'NoTruncationOfCommitted',
        `replica ${id} truncates committed entry ${last.index + 1} of term ${firstTruncated.term}`,
      );
  }
}
