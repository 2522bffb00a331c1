import { EraftError } from '../../base/errors.js';
import { type BackupRequest, encodeBackupReply, END_OF_BACKUP } from '../../proto/backup-frames.js';
import type { KvContext } from '../context.js';
import type { Pending } from '../pending.js';
import type { Requester } from '../requester.js';
import type { BackupBytes, Bytes } from './bytes.js';

/** The maximum number of concurrent backups. Each one pins a read snapshot of the store. */
const BACKUPS_MAX = 8;

/**
 * A backup is closed after this long without a request. It is closed sooner if its slot is needed and its client has
 * disconnected.
 */
const IDLE_MS = 60_000;
/** When slots are needed, a client may keep only one backup that has been idle for this long. */
const SILENT_MS = 2_000;

/** A part is sent once it has at least this many bytes. */
const PART_BYTES = 512 * 1024;

/** The state of one backup, from its first request to its last. */
class Backup {
  readonly isOfShard: boolean;
  askedAt = 0;
  /** The sender of the most recent request. */
  reader: Requester | null = null;
  /** The most recent request. It reports `#timeoutReason` if it times out. */
  #asked: Pending | null = null;
  #waitsFor: string | null = null;
  /** True once all data has been read. The session is kept in case the last response was lost. */
  over = false;
  readonly #bytes: Bytes;
  #next = 0;
  #last: Promise<Uint8Array> = Promise.resolve(new Uint8Array(0));

  constructor(bytes: Bytes, isOfShard: boolean) {
    this.isOfShard = isOfShard;
    this.#bytes = bytes;
  }

  /**
   * Returns the next part, or the previous part again for a retry.
   *
   * @throws EraftError (rejects) ERAFT_SNAPSHOT_LOST for any other part number.
   */
  part(number: number): Promise<Uint8Array> {
    if (number === this.#next) {
      this.#next++;
      this.#last = this.#read();
    } else if (number !== this.#next - 1) return Promise.reject(lost());
    return this.#last;
  }

  askedBy(pending: Pending, now: number): void {
    this.askedAt = now;
    this.reader = pending.from;
    this.#asked = pending;
    pending.waitsFor = this.#waitsFor;
  }

  waitFor(what: string | null): void {
    this.#waitsFor = what;
    if (this.#asked !== null) this.#asked.waitsFor = what;
  }

  end(): void {
    this.#bytes.return().catch(() => undefined); // ignore a failure of the read that is still in progress
  }

  async #read(): Promise<Uint8Array> {
    const chunks: Uint8Array[] = [];
    for (let bytes = 0; bytes < PART_BYTES; ) {
      const { value } = await this.#bytes.next();
      if (value === undefined) break;
      chunks.push(value);
      bytes += value.length;
    }
    this.over = chunks.length === 0;
    return Buffer.concat(chunks);
  }
}

/** Serves backups in parts: whole backups to clients, and single shards to peers that are assembling a backup. */
export class Backups {
  readonly #context: KvContext;
  readonly #bytes: BackupBytes;
  readonly #backups = new Map<number, Backup>();

  constructor(context: KvContext, bytes: BackupBytes) {
    this.#context = context;
    this.#bytes = bytes;
  }

  /** Handles a backup request that is addressed to this node, or to no particular node. */
  take({ backup: id, chunkIndex, crossShardSnapshotId = 0 }: BackupRequest, pending: Pending): void {
    const { clock, host } = this.#context;
    const answer = (data: Uint8Array): void =>
      pending.reply(encodeBackupReply({ node: host.membership.id, data }, pending.group, pending.request));
    if (chunkIndex === END_OF_BACKUP) {
      this.#end(id);
      answer(new Uint8Array(0));
      return;
    }
    const backup = this.#backups.get(id) ?? this.#begin(id, chunkIndex, crossShardSnapshotId, pending.group);
    backup.askedBy(pending, clock.now());
    backup.part(chunkIndex).then(answer, (error: EraftError) => {
      this.#end(id);
      this.#context.reject(pending, error);
    });
  }

  /** Closes idle backups. Called on every tick. */
  sweep(now: number): void {
    for (const [id, { askedAt }] of this.#backups) if (now - askedAt > IDLE_MS) this.#end(id);
  }

  #begin(id: number, part: number, cut: number, group: number): Backup {
    if (part !== 0) throw lost();
    if (this.#open(cut !== 0) >= BACKUPS_MAX) this.#makeRoom();
    if (this.#open(cut !== 0) >= BACKUPS_MAX) {
      throw new EraftError('ERAFT_OVERLOADED', `this node is already serving the maximum of ${BACKUPS_MAX} backups. Retry later`);
    }
    const isWanted = (): boolean => this.#backups.get(id) === backup;
    const first = this.#context.host.group.id;
    const onShard = (shard: number): void => backup.waitFor(shard === 0 || shard === first ? null : lateShard(shard));
    const backup: Backup = new Backup(
      cut === 0 ? this.#bytes.all(isWanted, onShard) : this.#bytes.kept(cut, group),
      cut !== 0,
    );
    this.#backups.set(id, backup);
    return backup;
  }

  /** Closes the backups of disconnected clients, and all but one of each client's idle backups. */
  #makeRoom(): void {
    const now = this.#context.clock.now();
    const silent = new Set<Requester | null>();
    for (const [id, { reader, askedAt, isOfShard, over }] of this.#backups) {
      const isSilent = !isOfShard && !over && now - askedAt > SILENT_MS;
      if (reader?.alive === false || (isSilent && silent.has(reader))) this.#end(id);
      else if (isSilent) silent.add(reader);
    }
  }

  /**
   * Counts the unfinished backups of one kind. Whole backups wait for single shards from other nodes, so the two kinds
   * have separate limits to avoid a deadlock.
   */
  #open(isOfShard: boolean): number {
    return [...this.#backups.values()].filter((backup) => !backup.over && backup.isOfShard === isOfShard).length;
  }

  #end(id: number): void {
    this.#backups.get(id)?.end();
    this.#backups.delete(id);
  }
}

function lateShard(shard: number): string {
  return `the backup needs shard ${shard}, which is unavailable or is waiting for an unavailable shard. Run eraft status to find unreachable nodes`;
}

function lost(): EraftError {
  return new EraftError('ERAFT_SNAPSHOT_LOST', 'this node no longer has the backup in progress. Start a new backup');
}
