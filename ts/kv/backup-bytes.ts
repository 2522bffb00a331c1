import { EraftError } from '../base/errors.js';
import { type BackupReply, decodeBackupReply, encodeBackupRequest, NO_PART } from '../proto/backup-frames.js';
import { decodeError } from '../proto/control-frames.js';
import { FRAME, frameBody } from '../proto/frame.js';
import { decodeScanPage } from '../proto/scan-frames.js';
import { boundsOf, isOfCluster } from '../proto/snapshot-bounds.js';
import type { KvContext } from './context.js';
import { lookFrame, NEWEST } from './looks.js';
import type { SnapshotDesk } from './snapshot-desk.js';
import { UserRow } from './user-row.js';

/** Before a question that nobody could answer is asked again. */
const RETRY_MS = 200;

/** Of a look that waits for a leader, or for this replica to have applied enough. */
const LOOK_MS = 60_000;

/** Of a node that sends a shard: a connection that has broken is there again by then. */
const SILENCE_MS = 4_000;

const NOTHING = new Uint8Array(0);
const ALL_KEYS = { start: NOTHING, end: NOTHING };

export type Bytes = AsyncGenerator<Uint8Array, void, undefined>;

/**
 * The bytes of backups: the snapshots of all shards, one behind the other. If the first group is no shard and has users, its own
 * comes before them.
 *
 * SAFETY: a backup holds each key once, and every write that was answered before it was asked for.
 * Claim:   it does so while shards split, move and change their leaders, whichever node makes it.
 * Why:     each snapshot begins with the key at which the last one has ended, by what both say of themselves. Shards only split, so there is
 *          a shard that begins there. Of each one, a linearizable scan tells the revision that its leader had applied; its snapshot
 *          begins when the replica that makes it has applied that as well. The scan is of all keys that the shard has here, so it is
 *          refused if some of them have left: their new shard may have confirmed writes of which this one knows nothing.
 * Checked: test/kv/backups.test.ts, test/kv/shard-backups.test.ts.
 */
export class BackupBytes {
  readonly #context: KvContext;
  readonly #snapshots: SnapshotDesk;

  constructor(context: KvContext, snapshots: SnapshotDesk) {
    this.#context = context;
    this.#snapshots = snapshots;
  }

  /**
   * Those of all shards.
   *
   * @param goOn - asked before it is tried again to reach a shard
   * @param onShard - told whose turn it is
   * @throws EraftError (rejects) ERAFT_SNAPSHOT_LOST when a node goes away in the midst of a shard
   */
  async *all(goOn: () => boolean, onShard: (group: number) => void = () => undefined): Bytes {
    let next = '';
    for (let isFirst = true; ; isFirst = false) {
      const { begin, rest } = await this.#shardFrom(next, isFirst, goOn, onShard);
      try {
        yield begin;
        yield* rest;
      } finally {
        await rest.return();
      }
      next = boundsOf(begin).end;
      if (next === '' && !isOfCluster(begin)) return;
    }
  }

  /** Those of one shard, out of the state here. */
  async *own(group: number): Bytes {
    const place = this.#context.machine.place(group) ?? ALL_KEYS;
    const minRevision = await this.#look(lookFrame(group, place, NEWEST, LOOK_MS));
    await this.#look(lookFrame(group, place, { linearizable: false, minRevision }, LOOK_MS));
    yield* this.#snapshots.backup(group);
  }

  /** The snapshot that begins with this key, from whoever can make it; or, as the first of all, that of the users. */
  async #shardFrom(
    key: string,
    isFirst: boolean,
    goOn: () => boolean,
    onShard: (group: number) => void,
  ): Promise<{ readonly begin: Uint8Array; readonly rest: Bytes }> {
    const { clock, host, machine } = this.#context;
    const first = host.group.id; // with which every store begins, and which all nodes have
    let why = new EraftError('ERAFT_UNAVAILABLE', 'a shard has split, and this node has not heard of the new one yet');
    for (;;) {
      const group = host.atlas.shardOf(key)?.group ?? first;
      onShard(group);
      try {
        const ofShard = group === first || machine.place(group) !== null ? this.own(group) : this.#elsewhere(group);
        const rest = isFirst && group !== first && (await this.#hasUsers()) ? this.#snapshots.backup(first) : ofShard;
        const { value: begin } = await rest.next();
        if (begin !== undefined && boundsOf(begin).start === key && (isFirst || !isOfCluster(begin)))
          return { begin, rest };
        await rest.return();
      } catch (error) {
        if (!EraftError.is(error) || !error.retryable) throw error;
        if (isFirst && error.code === 'ERAFT_OVERLOADED') throw error; // nothing was begun yet
        why = error;
      }
      if (!goOn()) throw why;
      await new Promise<void>((resolve) => clock.after(RETRY_MS, resolve));
    }
  }

  /** Without a leader of the first group they are taken as they are here. @throws EraftError while this node lags behind */
  async #hasUsers(): Promise<boolean> {
    const { host, machine } = this.#context;
    const row = new UserRow(this.#context);
    const revision = host.group.node.leader === 0 ? await row.revisionHere() : (await row.newest()).revision;
    if (revision === 0) return false;
    if (machine.place(host.group.id)?.system === true && (await row.revisionHere()) >= revision) return true;
    throw new EraftError('ERAFT_UNAVAILABLE', 'this node has not applied the last change of users yet');
  }

  /** Those of one shard, part by part, from a node that has it. */
  async *#elsewhere(group: number): Bytes {
    const backup = 1 + Math.floor(this.#context.random() * (Number.MAX_SAFE_INTEGER - 1));
    let replica = 0; // whoever is asked first
    let isWhole = false;
    try {
      for (let part = 0; ; part++) {
        const reply = await this.#part(encodeBackupRequest({ backup, replica, part }, group), part);
        replica = reply.replica;
        isWhole = reply.data.length === 0;
        if (isWhole) return;
        yield reply.data;
      }
    } finally {
      const end = encodeBackupRequest({ backup, replica, part: NO_PART }, group);
      if (!isWhole && replica !== 0) this.#context.ask(end, { alive: true, reply: () => undefined });
    }
  }

  /** Asks again for any but the first one: whoever makes the rest has to come back. */
  async #part(frame: Uint8Array, part: number): Promise<BackupReply> {
    const { clock } = this.#context;
    const until = clock.now() + SILENCE_MS;
    for (;;) {
      try {
        return await this.#answer(frame, FRAME.backupPart, (body) => {
          const reply = decodeBackupReply(body);
          return { ...reply, data: reply.data.slice() };
        });
      } catch (error) {
        if (part === 0 || !EraftError.is(error) || !error.retryable) throw error;
        if (error.code === 'ERAFT_SNAPSHOT_LOST') throw error;
        if (clock.now() > until) {
          throw new EraftError('ERAFT_SNAPSHOT_LOST', `a node that sent a shard has gone: ${error.message}`, {
            cause: error,
          });
        }
      }
      await new Promise<void>((resolve) => clock.after(RETRY_MS, resolve));
    }
  }

  /** @returns the revision that the answer contains */
  #look(frame: Uint8Array): Promise<number> {
    return this.#answer(frame, FRAME.page, (body) => decodeScanPage(body).revision);
  }

  #answer<T>(frame: Uint8Array, kind: number, decode: (body: Uint8Array) => T): Promise<T> {
    return new Promise((resolve, reject) => {
      const reply = (answer: Uint8Array): void => {
        if (answer[0] === kind) resolve(decode(frameBody(answer)));
        else if (answer[0] === FRAME.error) reject(decodeError(frameBody(answer)));
      };
      this.#context.ask(frame, { alive: true, reply });
    });
  }
}
