// Reads and writes the user table. It is one JSON value in the meta group, under a key that clients cannot address. See
// native/core/src/store/apply/meta_rows.rs.
import type { Logger } from '../../base/logger.js';
import type { ClusterView } from '../../multiraft/cluster-view.js';
import { FRAME, FRAME_HEADER_BYTES, META_GROUP } from '../../proto/frame.js';
import { decodeResultBatch } from '../../proto/result-batch.js';
import { decodeScanPage } from '../../proto/scan-frames.js';
import { encodeMetaRowScan, encodeUsersWrite, META_ROWS, type MetaRow } from '../../proto/system-frames.js';
import type { KvStateMachine } from '../../storage/index.js';
import { copyBody, type InternalClient } from '../internal-client.js';
import { readFromStorage, type StorageReadDeps } from '../storage-read.js';
import { decodeUserTable, NO_USERS, type UserTable } from './user-table.js';

export interface VersionedUserTable {
  /** Zero if the table has never been written. */
  readonly revision: number;
  readonly table: UserTable;
}

interface UserStoreDeps extends StorageReadDeps {
  readonly cluster: ClusterView;
  readonly stateMachine: KvStateMachine;
  readonly logger: Logger;
  readonly client: InternalClient;
}

export class UserStore {
  readonly #deps: UserStoreDeps;

  constructor(deps: UserStoreDeps) {
    this.#deps = deps;
  }

  /** Reads the table linearizably, which requires a quorum of the meta group. The scan returns at most one entry. */
  async readLatest(): Promise<VersionedUserTable> {
    return this.#decodeTable(
      await this.#deps.client.request(encodeMetaRowScan('users', /* keysOnly */ false), FRAME.scanPage, copyBody),
    );
  }

  /** Reads the table as this node has applied it. */
  async readLocal(): Promise<VersionedUserTable> {
    return this.#decodeTable(await this.#scanLocal(/* keysOnly */ false));
  }

  /** Returns the revision of the table as this node has applied it. */
  async localRevision(): Promise<number> {
    return revisionOf(await this.#scanLocal(/* keysOnly */ true));
  }

  /** Returns the table's revision from a linearizable read. */
  async latestRevision(): Promise<number> {
    return revisionOf(
      await this.#deps.client.request(encodeMetaRowScan('users', /* keysOnly */ true), FRAME.scanPage, copyBody),
    );
  }

  /** Returns whether this node has applied the latest change of the table. False if that cannot be determined. */
  async isLocalTableCurrent(): Promise<boolean> {
    try {
      const latest = await this.latestRevision();
      return (await this.localRevision()) >= latest;
    } catch {
      return false;
    }
  }

  /**
   * Tells a backup whether the meta group has rows that must be included: the user table, or the users' idempotency
   * keys. Returns false only if a linearizable read finds neither.
   */
  async mayHaveMetaRows(): Promise<boolean> {
    const { client, cluster } = this.#deps;
    for (const row of META_ROWS) if (hasRow(await this.#scanLocal(/* keysOnly */ true, row))) return true;
    // Without a leader, the linearizable read would only time out.
    if (cluster.metaReplica.leader === 0) return true;
    const readLatest = (row: MetaRow) =>
      client.request(encodeMetaRowScan(row, /* keysOnly */ true), FRAME.scanPage, hasRow);
    return (await Promise.all(META_ROWS.map(readLatest))).includes(true);
  }

  /** Replaces the table if its revision is still `revision`. Otherwise changes nothing and returns false. */
  async compareAndSwap(revision: number, table: UserTable): Promise<boolean> {
    const frame = encodeUsersWrite(revision, JSON.stringify(table));
    const { results } = decodeResultBatch(await this.#deps.client.request(frame, FRAME.writeReply, copyBody));
    return results[0]?.type === 'done';
  }

  /**
   * Reads the table, or else `row`, from the local state machine, without its value if `keysOnly` is set. Bypasses the
   * client read queues, so that a user cannot delay its own revocation by filling them.
   */
  #scanLocal(keysOnly: boolean, row: MetaRow = 'users'): Promise<Uint8Array> {
    const { cluster, stateMachine } = this.#deps;
    if (cluster.metaReplica.isQuarantined) return Promise.reject(cluster.metaReplica.damage.quarantineError());
    const body = encodeMetaRowScan(row, keysOnly).slice(FRAME_HEADER_BYTES);
    return readFromStorage(this.#deps, 'the user table', (tag) =>
      stateMachine.scan(META_GROUP, tag, body, 0, body.length),
    );
  }

  #decodeTable(page: Uint8Array): VersionedUserTable {
    const { entries } = decodeScanPage(page);
    if (!entries.next()) return { revision: 0, table: NO_USERS };
    const table = decodeUserTable(entries.copyValue());
    if (table === undefined)
      this.#deps.logger.error('the stored user table cannot be decoded. Use a root token to add the users again');
    return { revision: entries.revision, table: table ?? NO_USERS };
  }
}

function hasRow(page: Uint8Array): boolean {
  return decodeScanPage(page).entries.next();
}

function revisionOf(page: Uint8Array): number {
  const { entries } = decodeScanPage(page);
  return entries.next() ? entries.revision : 0;
}
