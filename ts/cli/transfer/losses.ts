// Decides what happens when a server holds something that an import cannot copy: the import fails, unless the user has
// accepted that loss. docs/how-to/operate/import-export.md lists everything that each source can hold.
import { EraftError } from '../../base/errors.js';
import { formatCount } from '../../base/format.js';
import { formatKey } from '../../base/format-key.js';
import { invalidValue } from '../exit.js';

/** The values of `--accept-loss`. Unlike `--skip-unsupported`, none leaves out a key that the import has read. */
const LOSSES = {
  users: 'users and their permissions',
  functions: 'Redis functions',
  'search-indexes': 'search indexes',
  'field-ttls': 'the TTLs of hash fields',
  'stream-deduplication': 'the IDs and settings with which a stream detects duplicates',
  'released-entries': 'the state of stream entries that XNACK has released',
  'replica-lag': 'the writes that this replica lacks, because it is not connected to its primary',
  'concurrent-writes': 'the writes that Redis has accepted since the import began',
  leases: 'leases, of which only the remaining time can be kept as a TTL',
  'v2-keys': 'the keys of the v2 API',
};
export type LossKind = keyof typeof LOSSES;

export interface LossFlags {
  readonly skipUnsupported?: boolean;
  readonly acceptLoss?: string;
}

export class Losses {
  readonly #skipsKeys: boolean;
  readonly #accepted: readonly string[];
  /** The number of skipped keys for each problem. */
  readonly #skipped = new Map<string, number>();
  readonly #lost = new Set<LossKind>();
  /** Prints a remark that does not fail the import. */
  readonly warn: (message: string) => void;

  constructor({ skipUnsupported = false, acceptLoss }: LossFlags, warn: (message: string) => void) {
    this.#skipsKeys = skipUnsupported;
    this.#accepted = acceptLoss?.split(',') ?? [];
    this.warn = warn;
    const unknown = this.#accepted.find((kind) => !Object.hasOwn(LOSSES, kind));
    if (unknown !== undefined) throw invalidValue('--accept-loss', unknown, `use ${Object.keys(LOSSES).join(', ')}`);
  }

  /** Records a key that eraft cannot store. The source skips the key unless this method throws. */
  skipKey(key: Buffer, problem: string): void {
    if (!this.#skipsKeys)
      throw new EraftError('ERAFT_BAD_REQUEST', {
        summary: `cannot import ${formatKey(key)}: eraft does not support ${problem}`,
        advice: 'convert or delete the key in the source, or add --skip-unsupported',
      });
    this.#skipped.set(problem, (this.#skipped.get(problem) ?? 0) + 1);
  }

  /** Records a loss, and throws unless the user has accepted it. `evidence` is the affected key, or an explanation. */
  lose(kind: LossKind, evidence?: Buffer | string): void {
    if (this.#accepted.includes(kind)) {
      this.#lost.add(kind);
      return;
    }
    const detail = Buffer.isBuffer(evidence) ? `key ${formatKey(evidence)}` : evidence;
    const isConflict = kind === 'concurrent-writes';
    const remedy = isConflict ? 'stop the applications that write, and repeat the import with --overwrite. Or, ' : '';
    throw new EraftError(isConflict ? 'ERAFT_CONFLICT' : 'ERAFT_BAD_REQUEST', {
      summary: `the import would lose ${LOSSES[kind]}${detail === undefined ? '' : ` (${detail})`}`,
      advice: `${remedy}to import everything else, use --accept-loss ${[...this.#accepted, kind].join(',')}`,
    });
  }

  /** Returns the fields and the lines that end the summary of an import. */
  summarize(): { fields: { skipped: number; lost?: LossKind[] }; lines: string[] } {
    const skipped = [...this.#skipped];
    const lost = [...this.#lost];
    return {
      fields: { skipped: skipped.reduce((sum, [, count]) => sum + count, 0), ...(lost.length > 0 && { lost }) },
      lines: [
        ...skipped.map(([problem, count]) => `skipped ${formatCount(count, 'key')} with ${problem}`),
        ...lost.map((kind) => `did not import ${LOSSES[kind]}`),
      ],
    };
  }
}
