import { EraftError } from '../../base/errors.js';
import { type BackupReply, decodeBackupReply, encodeBackupRequest, END_OF_BACKUP } from '../../proto/backup-frames.js';
import { FRAME } from '../../proto/frame.js';
import { decodeScanPage } from '../../proto/scan-frames.js';
import { holdsSystemKeys } from '../../proto/snapshot-header.js';
import { UserRow } from '../access/user-row.js';
import { answerTo } from '../answer.js';
import type { KvContext } from '../context.js';
import type { Cutter } from '../cuts/cutter.js';
import { lookFrame, NEWEST } from '../looks.js';
import type { SnapshotDesk } from './snapshot-desk.js';

/** The delay before a failed request is retried. */
const RETRY_MS = 200;

/** How long a revision probe may wait for a leader, or for the local replica to catch up. */
const LOOK_MS = 60_000;

/** How long to retry a peer that is sending a shard. Long enough to re-establish a broken connection. */
const SILENCE_MS = 4_000;

const NOTHING = new Uint8Array(0);
const ALL_KEYS = { start: NOTHING, end: NOTHING };

export type Bytes = AsyncGenerator<Uint8Array, void, undefined>;

/**
 * Produces the bytes of a backup: the concatenated snapshots of all shards. In a split store that has users, the meta
 * group's snapshot comes first.
 *
 * SAFETY: a backup contains each key once, and every write that was acknowledged before the backup was requested.
 * Claim:   a backup is a point-in-time copy of the store, on any node, even while shards split, move or change leaders.
 * Why:     a split store is read from a cross-shard snapshot of all keys (cuts/cutter.ts). For an unsplit store, a
 *          linearizable scan returns the revision that the leader has applied. The snapshot starts once the local
 *          replica has applied that revision, and is accepted as the whole backup only if its header shows that it has
 *          all keys.
 * Tested:  test/kv/backups.test.ts, test/kv/shard-backups.test.ts, test/scenarios/shards/cuts.test.ts
 */
export class BackupBytes {
  readonly #context: KvContext;
  readonly #snapshots: SnapshotDesk;
  readonly #cutter: Cutter;

  constructor(context: KvContext, snapshots: SnapshotDesk, cutter: Cutter) {
    this.#cutter = cutter;
    this.#context = context;
    this.#snapshots = snapshots;
  }

  /**
   * Streams a backup of all shards.
   *
   * @param shouldRetry - Called before each retry of an unavailable shard.
   * @param onShard - Called with the shard that the backup is currently waiting for or reading.
   * @throws EraftError (rejects) ERAFT_SNAPSHOT_LOST if a node becomes unreachable before its shards have been read.
   */
  async *all(goOn: () => boolean, onShard: (group: number) => void = () => undefined): Bytes {
    // No data has been sent yet, so an overload is reported to the client instead of being retried.
    const mayRetry = (error: EraftError): boolean => error.code !== 'ERAFT_OVERLOADED' && goOn();
    const begin = yield* this.#patiently(() => this.#ofFirstGroup(), mayRetry);
    if (begin !== undefined && !holdsSystemKeys(begin)) return;
    const { id, shards } = await this.#cutter.take([{ first: '', end: '' }], goOn, onShard);
    try {
      for (const { group, node } of shards) {
        onShard(group);
        const isHere = node === this.#context.host.membership.id;
        const open = (): Bytes => (isHere ? this.kept(id, group) : this.#elsewhere(id, group, node));
        yield* this.#patiently(open, (error) => error.code === 'ERAFT_OVERLOADED' && goOn());
      }
    } finally {
      this.#cutter.release(id);
    }
  }

  /** Streams one shard from its local read snapshot, which belongs to the cross-shard snapshot `snapshotId`. */
  kept(cut: number, group: number): Bytes {
    return this.#snapshots.backup(group, cut);
  }

  /**
   * Streams the meta group's snapshot. It holds all keys if the store is unsplit. In a split store it is sent only if
   * there are users.
   */
  async *#ofFirstGroup(): Bytes {
    const { host, machine } = this.#context;
    const group = host.group.id;
    const isSplit = machine.keyRange(group)?.system === true || host.shardMap.shards.some((shard) => shard.group !== group);
    if (!isSplit) {
      const minRevision = await this.#look(lookFrame(group, ALL_KEYS, NEWEST, LOOK_MS));
      await this.#look(lookFrame(group, ALL_KEYS, { linearizable: false, minRevision }, LOOK_MS));
    } else if (!(await this.#hasUsers())) return;
    yield* this.#snapshots.backup(group);
  }

  /** Streams a snapshot, and retries failures that occur before its first chunk. Returns the first chunk. */
  async *#patiently(
    open: () => Bytes,
    mayRetry: (error: EraftError) => boolean,
  ): AsyncGenerator<Uint8Array, Uint8Array | undefined, undefined> {
    for (let begin: Uint8Array | undefined; ; ) {
      try {
        for await (const bytes of open()) {
          begin ??= bytes;
          yield bytes;
        }
        return begin;
      } catch (error) {
        if (begin !== undefined || !EraftError.is(error) || !error.retryable || !mayRetry(error)) throw error;
      }
      await new Promise<void>((resolve) => this.#context.clock.after(RETRY_MS, resolve));
    }
  }

  /**
   * Returns whether a user table has been written. Uses the local copy if the meta group has no leader.
   *
   * @throws EraftError ERAFT_UNAVAILABLE if this node has not applied the latest user change.
   */
  async #hasUsers(): Promise<boolean> {
    const { host, machine } = this.#context;
    const row = new UserRow(this.#context);
    const revision = host.group.raft.leader === 0 ? await row.revisionHere() : (await row.newest()).revision;
    if (revision === 0) return false;
    if (machine.keyRange(host.group.id)?.system === true && (await row.revisionHere()) >= revision) return true;
    throw new EraftError('ERAFT_UNAVAILABLE', 'this node has not applied the latest user change yet');
  }

  /** Streams one shard, part by part, from the node that holds its read snapshot. */
  async *#elsewhere(cut: number, group: number, replica: number): Bytes {
    const backup = 1 + Math.floor(this.#context.random() * (Number.MAX_SAFE_INTEGER - 1));
    let isWhole = false;
    try {
      for (let chunkIndex = 0; ; chunkIndex++) {
        const reply = await this.#part(encodeBackupRequest({ backup, node: replica, chunkIndex, crossShardSnapshotId: cut }, group), chunkIndex);
        isWhole = reply.data.length === 0;
        if (isWhole) return;
        yield reply.data;
      }
    } finally {
      const end = encodeBackupRequest({ backup, node: replica, chunkIndex: END_OF_BACKUP }, group);
      if (!isWhole) this.#context.ask(end, { alive: true, reply: () => undefined });
    }
  }

  /** Fetches one part. Retries for a while, because no other node has the read snapshot. */
  async #part(frame: Uint8Array, part: number): Promise<BackupReply> {
    const { clock } = this.#context;
    const until = clock.now() + SILENCE_MS;
    for (;;) {
      try {
        return await this.#answer(frame, FRAME.backupChunk, (body) => {
          const reply = decodeBackupReply(body);
          return { ...reply, data: reply.data.slice() };
        });
      } catch (error) {
        if (!EraftError.is(error) || !error.retryable) throw error;
        if (error.code === 'ERAFT_SNAPSHOT_LOST' || (part === 0 && error.code === 'ERAFT_OVERLOADED')) throw error;
        if (clock.now() > until) {
          throw new EraftError('ERAFT_SNAPSHOT_LOST', `the backup lost contact with a node that was sending a shard: ${error.message}`, {
            cause: error,
          });
        }
      }
      await new Promise<void>((resolve) => clock.after(RETRY_MS, resolve));
    }
  }

  /** Sends a revision probe, and returns the revision in its response. */
  #look(frame: Uint8Array): Promise<number> {
    return this.#answer(frame, FRAME.scanPage, (body) => decodeScanPage(body).revision);
  }

  #answer<T>(frame: Uint8Array, kind: number, decode: (body: Uint8Array) => T): Promise<T> {
    return answerTo((from) => this.#context.ask(frame, from), kind, decode);
  }
}
