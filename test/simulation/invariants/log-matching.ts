import type { WalSubmission } from '../disk-image.js';
import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/** Higher than any index in a run, so that `term * INDEX_LIMIT + index` identifies an entry. */
const INDEX_LIMIT = 2 ** 30;

/**
 * Entries with the same index and term have the same bytes, and their predecessors have the same term. Terms never
 * decrease along a log.
 *
 * Source: Ongaro & Ousterhout 2014, figure 3 and §5.3.
 */
export class LogMatching implements Invariant {
  readonly #context: GroupContext;
  readonly #entries = new Map<number, { readonly previousTerm: number; readonly crc: number }>();

  constructor(context: GroupContext) {
    this.#context = context;
  }

  /** Called when a replica submits entries to its WAL. `headers` has each entry's index, term and checksum. */
  onSubmit({ id, image }: TrackedReplica, { headers }: WalSubmission): void {
    for (const { index, term, crc } of headers) {
      // `image` models the replica's disk, with entry `index` at `index - 1`. It already includes this submission.
      const previousTerm = image.log[index - 2]?.term ?? 0;
      if (previousTerm > term)
        this.#context.fail(
          'LogMatching',
          `replica ${id} writes entry ${index} of term ${term} after one of term ${previousTerm}`,
        );
      const expected = this.#entries.get(term * INDEX_LIMIT + index);
      if (expected === undefined) this.#entries.set(term * INDEX_LIMIT + index, { previousTerm, crc });
      else if (expected.previousTerm !== previousTerm || expected.crc !== crc)
        this.#context.fail(
          'LogMatching',
          `replica ${id} writes a different entry ${index} of term ${term} than was written before`,
        );
    }
  }
}
