import { type Bytes, byteLength } from '../base/bytes.js';
import type { Clock } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import { NumberMap } from '../base/number-map.js';
import { Turn } from '../client/turn.js';
import type { ApplyWaiters } from './apply-waiters.js';
import { BatchWriter, COMMAND_BYTES_MAX, type JournalBatch } from './batch.js';
import type { JournalStore } from './journal-store.js';

/** The limit on proposals that await a result. Their total size is bounded by the write queue of `JournalStore`. */
const PROPOSALS_MAX = 131_072;
/** The limit on commands per batch, whose callers all wait until the last one is applied. */
const BATCH_COMMANDS_MAX = 4_096;

/** The options that all commands of a batch share. */
interface BatchOptions {
  readonly timeoutMs: number;
  readonly signal: AbortSignal | undefined;
  readonly useReserve: boolean;
}

/** The callers that await the commands of one batch. */
interface PendingBatch extends BatchOptions {
  readonly resolvers: ((result: unknown) => void)[];
}

/**
 * Collects the commands of one turn into a batch, and appends it to the journal. Resolves the commands' promises when
 * the local state machine has applied the batch. `JournalStore` is an ordinary key-value client, so it orders, retries
 * and deduplicates these writes.
 */
export class JournalProposer {
  readonly #journalStore: JournalStore;
  readonly #waiters: ApplyWaiters;
  readonly #proposerId: number;
  readonly #turn: Turn;
  readonly #writer = new BatchWriter();
  /** The batches that await their results, by this proposer's sequence number. */
  readonly #sent = new NumberMap<PendingBatch>();
  readonly #onSent: (settled: Promise<void>) => void;
  /** The batch that is still collecting commands. */
  #openBatch: PendingBatch | null = null;
  #sequence = 0;
  #pendingCount = 0;

  /**
   * @param proposerId - Must be unique across all nodes and restarts.
   * @param onSent - Called for each batch that is sent, with a promise that resolves when its callers have their
   *   results or errors.
   */
  constructor(
    journalStore: JournalStore,
    waiters: ApplyWaiters,
    clock: Clock,
    proposerId: number,
    onSent: (settled: Promise<void>) => void,
  ) {
    this.#journalStore = journalStore;
    this.#waiters = waiters;
    this.#proposerId = proposerId;
    this.#onSent = onSent;
    this.#turn = new Turn(clock);
    this.#turn.onEnd(() => this.flush());
  }

  get pendingCount(): number {
    return this.#pendingCount;
  }

  /** @throws ERAFT_VALUE_TOO_LARGE, ERAFT_OVERLOADED */
  add(command: Bytes, { timeoutMs, signal, useReserve }: BatchOptions, resolve: (result: unknown) => void): void {
    const bytes = byteLength(command);
    if (bytes > COMMAND_BYTES_MAX) {
      const message = `the command has ${bytes} bytes; the limit is ${COMMAND_BYTES_MAX}`;
      throw new EraftError('ERAFT_VALUE_TOO_LARGE', message, { bytes, bytesMax: COMMAND_BYTES_MAX });
    }
    if (this.#pendingCount >= PROPOSALS_MAX)
      throw new EraftError(
        'ERAFT_OVERLOADED',
        `${this.#pendingCount} proposals are pending; the limit is ${PROPOSALS_MAX}. Retry later`,
      );
    const open = this.#openBatch;
    const hasSameOptions = open?.timeoutMs === timeoutMs && open.signal === signal && open.useReserve === useReserve;
    if (!hasSameOptions || !this.#writer.fits(bytes)) this.flush();
    this.#writer.add(command, bytes);
    this.#openBatch ??= { timeoutMs, signal, useReserve, resolvers: [] };
    this.#pendingCount += 1;
    if (this.#openBatch.resolvers.push(resolve) === BATCH_COMMANDS_MAX) this.flush();
    else this.#turn.scheduleEnd();
  }

  /** Sends the open batch, if there is one. */
  flush(): void {
    const batch = this.#openBatch;
    this.#openBatch = null;
    if (batch !== null) this.#onSent(this.#send(++this.#sequence, batch));
  }

  /** Called for every batch that is applied locally. Resolves the callers if this proposer sent the batch. */
  onResults({ proposerId, sequence }: JournalBatch, results: readonly unknown[]): void {
    if (proposerId !== this.#proposerId) return;
    let i = 0;
    for (const resolve of this.#takeResolvers(sequence)) resolve(results[i++]);
  }

  async #send(sequence: number, batch: PendingBatch): Promise<void> {
    const { timeoutMs, signal } = batch;
    const deadline = this.#turn.now() + timeoutMs;
    this.#sent.add(sequence, batch);
    try {
      const bytes = this.#writer.finish(this.#proposerId, sequence, batch.useReserve);
      const position = await this.#journalStore.add(bytes, { timeoutMs, signal });
      await this.#waiters.whenApplied(position, { deadline, signal, outcome: 'unknown' }, () => undefined);
      // Normally `onResults` has removed the batch by now. If it has not, a restored snapshot skipped the batch.
      if (!this.#sent.has(sequence)) return;
      const reason = 'this node lagged so far that it caught up from a snapshot';
      throw new EraftError('ERAFT_OUTCOME_UNKNOWN', `the command was applied, but its result is lost: ${reason}`);
    } catch (error) {
      const reason = withDiskFullAdvice(error, batch);
      // Resolving with a rejected promise saves keeping a `reject` function for each command.
      for (const resolve of this.#takeResolvers(sequence)) resolve(Promise.reject(reason));
    }
  }

  #takeResolvers(sequence: number): PendingBatch['resolvers'] {
    const resolvers = this.#sent.remove(sequence)?.resolvers ?? [];
    this.#pendingCount -= resolvers.length;
    return resolvers;
  }
}

/** The store advises deleting keys, which an application's state machine cannot do. */
function withDiskFullAdvice(error: unknown, { useReserve }: BatchOptions): unknown {
  if (!EraftError.is(error) || error.code !== 'ERAFT_DISK_FULL') return error;
  const message = useReserve
    ? 'the disks are full, and commands may take no more of their reserve. Call snapshot(), remove other files, or enlarge the disks'
    : 'the disks are full. Shrink the state with propose(command, { useReserve: true }) and call snapshot(), or enlarge the disks';
  return new EraftError(error.code, message, { cause: error, outcome: error.outcome });
}
