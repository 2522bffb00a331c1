// A workload that takes backups over HTTP, while a writer increments a counter with consecutive Idempotency-Keys. Write
// number n of a session therefore makes the counter n. It checks these invariants:
//
// - IdempotentWrite: write number n returns n, however often it was retried.
// - BackupComplete: a backup contains every write that was acknowledged before it was requested.
//
// restore-check.ts restores some of the backups after the run.
import { EraftError } from '../../ts/base/errors.js';
import { Prng } from '../../ts/simulation/prng.js';
import { readBackupEntries } from './backup-file.js';
import type { WorkloadDeps } from './client-loops.js';
import { HttpClient } from './http-client.js';
import { Violation } from './invariant-checker.js';
import { clientAddressOf } from './node.js';

const BACKUP_PAUSE_MS = 1_500;
const RETRY_MS = 20;
/** The limit on the writes during one backup. A session retains the results of more writes than this. */
const WRITES_PER_BACKUP_MAX = 6;
/** A restore takes about as long as a simulated second, so only the last backups are kept for it. */
const RESTORES_MAX = 2;

/** A backup, and the state of the writer that it contains. */
export interface TakenBackup {
  readonly file: Buffer;
  readonly session: string;
  readonly key: string;
  /** The counter's value in the backup, which is also the number of the session's last write in it. */
  readonly value: number;
}

/** A session, and the counter that only its writes increment. */
interface Writer {
  readonly session: string;
  readonly key: string;
  acknowledged: number;
}

export class BackupWorkload {
  /** The latest backups that contain a write which ran concurrently with them. */
  backups: readonly TakenBackup[] = [];
  readonly #deps: WorkloadDeps;
  readonly #http: HttpClient;
  #writer: Writer | undefined;
  #writerCount = 0;

  constructor(deps: WorkloadDeps) {
    const { options, network, loops, nodes } = deps;
    this.#deps = deps;
    this.#http = new HttpClient({
      ...loops.processOf(1),
      network,
      prng: new Prng(options.seed, 'backups'),
      addresses: nodes().map(({ machineId }) => clientAddressOf(machineId)),
      timeoutMs: options.timeoutMs,
    });
  }

  start(): void {
    if (this.#deps.options.backupWorkload) this.#deps.loops.start(BACKUP_PAUSE_MS, () => this.#backUpWhileWriting());
  }

  async #backUpWhileWriting(): Promise<void> {
    this.#writer ??= await this.#openWriter();
    const writer = this.#writer;
    const acknowledgedBefore = writer.acknowledged;
    let isDownloading = true;
    const download = this.#http.downloadBackup().finally(() => {
      isDownloading = false;
    });
    const writeWhileDownloading = async (): Promise<void> => {
      for (let i = 0; i < WRITES_PER_BACKUP_MAX && isDownloading; i++) await this.#increment(writer);
    };
    const writing = writeWhileDownloading();
    await Promise.allSettled([download, writing]);
    await writing;
    const file = await download;
    const value = Number(readBackupEntries(file).get(writer.key)?.value ?? 0);
    if (value < acknowledgedBefore || value > writer.acknowledged)
      throw new Violation(
        'BackupComplete',
        `a backup has the value ${value}, but the counter went from ${acknowledgedBefore} to ${writer.acknowledged}`,
      );
    if (value === acknowledgedBefore) return;
    this.backups = [...this.backups, { file, session: writer.session, key: writer.key, value }].slice(-RESTORES_MAX);
    this.#deps.report({ event: 'backup-taken' });
  }

  /** Retries without a long pause. The first session is thus usually opened before the first split, in the meta group. */
  async #openWriter(): Promise<Writer> {
    const { loops } = this.#deps;
    for (;;) {
      try {
        return { session: await this.#http.openSession(), key: `n~backup${++this.#writerCount}`, acknowledged: 0 };
      } catch (error) {
        if (loops.isStopped) throw error;
        await loops.sleep(RETRY_MS);
      }
    }
  }

  /** Sends the writer's next write. If it fails, the next call sends it again with the same Idempotency-Key. */
  async #increment(writer: Writer): Promise<void> {
    const sequence = writer.acknowledged + 1;
    try {
      const { value } = await this.#http.write(
        { op: 'increment', key: writer.key, by: 1 },
        `${writer.session}-${sequence}`,
      );
      if (value !== sequence)
        throw new Violation('IdempotentWrite', `increment number ${sequence} of ${writer.key} returned ${value}`);
      writer.acknowledged = sequence;
    } catch (error) {
      if (EraftError.is(error) && error.code === 'ERAFT_SESSION_EXPIRED') this.#writer = undefined;
      throw error;
    }
  }
}
