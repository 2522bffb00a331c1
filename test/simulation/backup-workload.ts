// A workload that takes backups over HTTP, while a writer increments a counter with consecutive Idempotency-Keys. Write
// number n therefore makes the counter n. It checks these invariants:
//
// - IdempotentWrite: write number n returns n, however often it was retried.
// - BackupComplete: a backup contains every write that was acknowledged before it was requested.
//
// restore-check.ts restores some of the backups after the run.
import { Prng } from '../../ts/simulation/prng.js';
import { readBackupEntries } from './backup-file.js';
import type { WorkloadDeps } from './client-loops.js';
import { HttpClient } from './http-client.js';
import { Violation } from './invariant-checker.js';
import { clientAddressOf } from './node.js';

const BACKUP_PAUSE_MS = 1_500;
const LEADER_CHECK_MS = 2;
export const COUNTER_KEY = 'n~backup';
/** The limit on the writes during one backup. */
const WRITES_PER_BACKUP_MAX = 6;
/** A restore takes about as long as a simulated second, so only the last backups are kept for it. */
const RESTORES_MAX = 2;

/** A backup, and the state of the writer that it contains. */
export interface TakenBackup {
  readonly file: Buffer;
  readonly hasAccessControl: boolean;
  /** The counter's value in the backup, which is also the number of the last write in it. */
  readonly value: number;
}

export class BackupWorkload {
  /** The latest backups that contain a write which ran concurrently with them. */
  backups: readonly TakenBackup[] = [];
  readonly #deps: WorkloadDeps;
  readonly #http: HttpClient;
  #acknowledged = 0;
  #phase: 'idle' | 'downloading' | 'checking' = 'idle';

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
    if (this.#deps.options.backupWorkload) this.#deps.loops.start(BACKUP_PAUSE_MS, () => this.#backUpIfIdle());
  }

  get isDownloading(): boolean {
    return this.#phase === 'downloading';
  }

  /** Takes an additional backup. Returns false if the run has no backups, or one is in progress. */
  startNow(): boolean {
    if (!this.#deps.options.backupWorkload || this.#phase !== 'idle') return false;
    this.#deps.loops.runOnce(() => this.#backUpIfIdle());
    return true;
  }

  async #backUpIfIdle(): Promise<void> {
    if (this.#phase !== 'idle') return;
    try {
      await this.#backUpWhileWriting();
    } finally {
      this.#phase = 'idle';
    }
  }

  async #backUpWhileWriting(): Promise<void> {
    const acknowledgedBefore = this.#acknowledged;
    this.#phase = 'downloading';
    const download = this.#http.downloadBackup().finally(() => {
      this.#phase = 'checking';
    });
    const writeWhileDownloading = async (): Promise<void> => {
      for (let i = 0; i < WRITES_PER_BACKUP_MAX && this.isDownloading; i++) await this.#increment();
    };
    const writing = writeWhileDownloading();
    const keptLeader = this.#metaGroupKeepsLeader();
    await Promise.allSettled([download, writing]);
    await writing;
    const file = await download;
    const value = Number(readBackupEntries(file).get(COUNTER_KEY)?.value ?? 0);
    if (value < acknowledgedBefore || value > this.#acknowledged)
      throw new Violation(
        'BackupComplete',
        `a backup has the value ${value}, but the counter went from ${acknowledgedBefore} to ${this.#acknowledged}`,
      );
    if (value === acknowledgedBefore || !(await keptLeader)) return;
    const hasAccessControl = this.#deps.options.accessControl;
    this.backups = [...this.backups, { file, hasAccessControl, value }].slice(-RESTORES_MAX);
    this.#deps.report({ event: 'backup-taken' });
  }

  /** A node that knows no leader of the meta group backs up its own idempotency table, which may be outdated. */
  async #metaGroupKeepsLeader(): Promise<boolean> {
    const { loops, nodes } = this.#deps;
    for (; this.isDownloading; await loops.sleep(LEADER_CHECK_MS))
      if (nodes().some(({ kvNode }) => kvNode && kvNode.service.leader === undefined)) return false;
    return true;
  }

  /** Sends the writer's next write. If it fails, the next call sends it again with the same Idempotency-Key. */
  async #increment(): Promise<void> {
    const sequence = this.#acknowledged + 1;
    const { value } = await this.#http.write({ op: 'increment', key: COUNTER_KEY, by: 1 }, `backup-${sequence}`);
    if (value !== sequence) throw new Violation('IdempotentWrite', `increment number ${sequence} returned ${value}`);
    this.#acknowledged = sequence;
  }
}
