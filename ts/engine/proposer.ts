import { type Bytes, byteLength } from '../base/bytes.js';
import type { Clock } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import { NumberMap } from '../base/number-map.js';
import { Turn } from '../client/turn.js';
import { type Batch, BatchWriter, COMMAND_BYTES_MAX } from './batch.js';
import type { Rows } from './rows.js';
import type { Waits } from './waits.js';

/** The limit on proposals that await a result. Their total size is bounded by the write queue of `JournalStore`. */
const PROPOSALS_MAX = 131_072;
/** The limit on commands per batch, and so per call of `apply`, which blocks the event loop. */
const BATCH_COMMANDS_MAX = 4_096;

/** The callers that await the commands of one batch. They share a timeout and an abort signal. */
interface Callers {
  readonly timeoutMs: number;
  readonly signal: AbortSignal | undefined;
  readonly resolves: ((result: unknown) => void)[];
}

/**
 * Collects the commands of one turn into a batch, and resolves their promises when the local state machine has applied
 * it. The client session of `JournalStore` provides ordering, retries and deduplication, as for any other write.
 */
export class Proposer {
  readonly #rows: Rows;
  readonly #waits: Waits;
  readonly #origin: number;
  readonly #turn: Turn;
  readonly #writer = new BatchWriter();
  /** The batches that await their results, by sequence. */
  readonly #sent = new NumberMap<Callers>();
  readonly #onSent: (settled: Promise<void>) => void;
  #open: Callers | null = null;
  #sequence = 0;
  #count = 0;

  /** @param proposerId - Must be unique across all nodes and restarts. */
  constructor(rows: Rows, waits: Waits, clock: Clock, origin: number, onSent: (settled: Promise<void>) => void) {
    this.#rows = rows;
    this.#waits = waits;
    this.#origin = origin;
    this.#onSent = onSent;
    this.#turn = new Turn(clock, () => this.flush());
  }

  /** @throws ERAFT_VALUE_TOO_LARGE, ERAFT_OVERLOADED */
  add(command: Bytes, timeoutMs: number, signal: AbortSignal | undefined, resolve: (result: unknown) => void): void {
    const bytes = byteLength(command);
    if (bytes > COMMAND_BYTES_MAX) {
      const text = `the command has ${bytes} bytes; the limit is ${COMMAND_BYTES_MAX}`;
      throw new EraftError('ERAFT_VALUE_TOO_LARGE', text, { bytes, bytesMax: COMMAND_BYTES_MAX });
    }
    if (this.#count >= PROPOSALS_MAX)
      throw new EraftError('ERAFT_OVERLOADED', `${this.#count} proposals are pending; the limit is ${PROPOSALS_MAX}. Retry later`);
    if (this.#open?.timeoutMs !== timeoutMs || this.#open.signal !== signal || !this.#writer.fits(bytes)) this.flush();
    this.#writer.add(command, bytes);
    this.#open ??= { timeoutMs, signal, resolves: [] };
    this.#count += 1;
    if (this.#open.resolves.push(resolve) === BATCH_COMMANDS_MAX) this.flush();
    else this.#turn.scheduleEnd();
  }

  /** Sends the open batch, if there is one. */
  flush(): void {
    const callers = this.#open;
    this.#open = null;
    if (callers !== null) this.#onSent(this.#send(++this.#sequence, callers));
  }

  /** Called for every batch that is applied locally. Resolves the callers if this proposer sent the batch. */
  onResults({ origin, sequence }: Batch, results: readonly unknown[]): void {
    if (origin !== this.#origin) return;
    let i = 0;
    for (const resolve of this.#take(sequence)) resolve(results[i++]);
  }

  async #send(sequence: number, callers: Callers): Promise<void> {
    const { timeoutMs, signal } = callers;
    const deadline = this.#turn.now() + timeoutMs;
    this.#sent.add(sequence, callers);
    try {
      const position = await this.#rows.add(this.#writer.finish(this.#origin, sequence), { timeoutMs, signal });
      await this.#waits.at(position, { deadline, signal, outcome: 'unknown' }, () => undefined);
      if (!this.#sent.has(sequence)) return;
      const why = 'this node lagged so far that it caught up from a snapshot';
      throw new EraftError('ERAFT_OUTCOME_UNKNOWN', `the command was applied, but its result is lost: ${why}`);
    } catch (error) {
      for (const resolve of this.#take(sequence)) resolve(Promise.reject(error));
    }
  }

  #take(sequence: number): Callers['resolves'] {
    const resolves = this.#sent.remove(sequence)?.resolves ?? [];
    this.#count -= resolves.length;
    return resolves;
  }
}
