import { isDeepStrictEqual } from 'node:util';
import type { UsersFile } from '../../storage/index.js';
import type { NodeDeps } from '../node-deps.js';
import type { Accounts } from './accounts.js';
import type { UserStore, VersionedUserTable } from './user-store.js';
import { decodeUserTable, NO_USERS, type UserTable } from './user-table.js';

const LOCAL_POLL_MS = 200;
const LEADER_POLL_MS = 2_000;
/** How long a new table waits for the disk before it is loaded anyway. */
export const LOAD_DELAY_MS_MAX = 1_000;
/** Lower than every revision, including the 0 of a table that was never written. */
const NOT_LOADED = -1;
const ignore = (): void => undefined;

export interface UserRefresherDeps extends NodeDeps<'cluster' | 'turns' | 'clock' | 'logger'> {
  readonly userStore: UserStore;
  readonly usersFile: UsersFile;
}

/**
 * Keeps a node's in-memory accounts in sync with the replicated user table. Used only if access control is enabled.
 *
 * The refresher polls the local store, which works without a quorum. It also queries the leader every few seconds and
 * when a peer reports a change, so that a node with a long apply backlog does not use outdated users. The table with
 * the higher revision wins. To *load* a table is to start enforcing it. A table is first saved in the *users file*
 * of the data directory, because the store can fall back to an older state in a crash.
 *
 * SAFETY: a node serves users without a quorum of the meta group.
 * Claim:   once a revocation has reported success, no node accepts the revoked access, even after a crash.
 * Why:     success requires every member to confirm that its users file has the table (`waitUntilDurable`), and a
 *          restart loads no table older than that file's. A node that joins later has no users file. It loads no
 *          table from its store until it has applied the configuration that added it, which follows the revocation in
 *          the log.
 * Assumes: the data directory is not replaced by an older copy.
 * Tested:  test/integration/auth/cluster.test.ts, test/unit/scenarios/users.test.ts
 */
export class UserRefresher {
  readonly #deps: UserRefresherDeps;
  readonly #accounts: Accounts;
  readonly #onChange: () => void;
  /** The revision of the loaded user table. */
  #revision = NOT_LOADED;
  #loadedTable = NO_USERS;
  /** The newest table that is in the users file, or is being written to it. */
  #newest: VersionedUserTable | undefined;
  /** If the users file was damaged, the first table must come from the leader: the store may lack a revocation. */
  readonly #wasFileDamaged: boolean;
  #hasComparedWithLeader = false;
  /** A table from a diverged replica, which the leader's has replaced. */
  #rejected: VersionedUserTable | undefined;
  /** The applied index at the last poll of the local store. */
  #polledAppliedIndex: number | undefined;
  #leaderPolledAt = Number.NEGATIVE_INFINITY;
  #localPolledAt = Number.NEGATIVE_INFINITY;
  #isPollingLocal = false;
  #isPollingLeader = false;

  /** @param onChange - Called after a table was loaded. */
  constructor(deps: UserRefresherDeps, accounts: Accounts, onChange: () => void) {
    this.#deps = deps;
    this.#accounts = accounts;
    this.#onChange = onChange;
    const revision = deps.usersFile.savedUsersRevision();
    const saved = deps.usersFile.savedUsers();
    const table = saved && decodeUserTable(saved);
    if (revision !== null && table) this.#newest = { revision, table };
    // `table` is null if none was ever saved, and undefined if the saved one cannot be decoded.
    this.#wasFileDamaged = table === undefined;
    if (this.#wasFileDamaged) deps.logger.warn('the users file is damaged, so users must wait for a leader');
  }

  tick(now: number): void {
    if (this.#revision !== NOT_LOADED && now - this.#localPolledAt < LOCAL_POLL_MS) return;
    this.#localPolledAt = now;
    // A failed poll is retried on a later tick.
    if (!this.#isPollingLocal) this.#pollLocal().catch(ignore);
    if (!this.#isPollingLeader && now - this.#leaderPolledAt >= LEADER_POLL_MS) this.#pollLeader(now).catch(ignore);
  }

  /** Loads the latest user table with a linearizable read. The accounts then count as up to date for a limited time. */
  async refresh(): Promise<void> {
    const now = this.#deps.clock.now();
    if (!this.#hasComparedWithLeader || (await this.#deps.userStore.latestRevision()) > this.#revision) {
      const earlier = this.#newest;
      const latest = await this.#deps.userStore.readLatest();
      // Only a table that came from a diverged replica can contradict the leader's. It must not outlive a restart.
      const isWrong =
        earlier !== undefined && earlier.revision >= latest.revision && !isDeepStrictEqual(earlier, latest);
      if (isWrong && earlier === this.#newest) {
        this.#rejected = earlier;
        this.#newest = undefined;
        // Lets `#loadIfNewer` accept the leader's table, although its revision is not higher.
        this.#revision = Math.min(this.#revision, latest.revision - 1);
      }
      this.#hasComparedWithLeader = true;
      await this.#loadIfNewer(latest);
    }
    this.#accounts.markConfirmed(now);
  }

  /**
   * Waits until the loaded table, or a newer one, would also be loaded after a crash. Returns false if that has not
   * happened by `deadline`.
   */
  waitUntilDurable(deadline: number): Promise<boolean> {
    return this.#waitUntilSaved(this.#revision, () => this.#deps.clock.now() >= deadline);
  }

  async #waitUntilSaved(revision: number, shouldGiveUp: () => boolean): Promise<boolean> {
    const { turns, cluster, usersFile } = this.#deps;
    while (!cluster.isStopped) {
      if ((usersFile.savedUsersRevision() ?? 0) >= revision && !this.#isRejectedTableSaved()) return true;
      if (shouldGiveUp()) break;
      await new Promise<void>((resolve) => turns.afterNextTurn(resolve));
    }
    return false;
  }

  #isRejectedTableSaved(): boolean {
    const { usersFile } = this.#deps;
    if (this.#rejected === undefined || usersFile.savedUsersRevision() !== this.#rejected.revision) return false;
    const saved = usersFile.savedUsers();
    return saved !== null && isDeepStrictEqual(decodeUserTable(saved), this.#rejected.table);
  }

  /** The store lags behind the log after a crash or a join. It may then hold a table that was replaced long ago. */
  get #mayLoadFirstTable(): boolean {
    const { metaReplica, membership } = this.#deps.cluster;
    const { appliedIndex, commitIndex, isDiskUnhealthy, isQuarantined } = metaReplica;
    // The file has all confirmed changes. Wait for the unconfirmed ones in the log only if they can be applied.
    if (this.#newest !== undefined) return appliedIndex >= commitIndex || isDiskUnhealthy || isQuarantined;
    return !this.#wasFileDamaged && appliedIndex > 0 && appliedIndex >= Math.max(commitIndex, membership.confIndex);
  }

  /** Loads the store's table or the file's, whichever is newer. */
  async #pollLocal(): Promise<void> {
    const { userStore, cluster } = this.#deps;
    const { appliedIndex, isQuarantined } = cluster.metaReplica;
    if (appliedIndex === this.#polledAppliedIndex || (this.#revision === NOT_LOADED && !this.#mayLoadFirstTable))
      return;
    this.#isPollingLocal = true;
    try {
      if (isQuarantined) {
        if (this.#newest !== undefined) await this.#loadIfNewer(this.#newest);
        return;
      }
      const revision = await userStore.localRevision();
      const newest = this.#newest;
      await this.#loadIfNewer(
        newest === undefined || revision > newest.revision ? await userStore.readLocal() : newest,
      );
      this.#polledAppliedIndex = appliedIndex;
    } finally {
      this.#isPollingLocal = false;
    }
  }

  /** Refreshes from the leader. If there is none, waits until one is elected. */
  async #pollLeader(now: number): Promise<void> {
    this.#isPollingLeader = true;
    try {
      await this.refresh();
      this.#leaderPolledAt = now;
    } finally {
      this.#isPollingLeader = false;
    }
  }

  /** Loads `latest` only if it changes the user `name`, because loading waits for the disk. */
  async loadIfUserChanged(name: string | undefined, latest: VersionedUserTable): Promise<void> {
    const userIn = ({ users }: UserTable) => users.find((user) => user.name === name);
    if (JSON.stringify(userIn(latest.table)) !== JSON.stringify(userIn(this.#loadedTable)))
      await this.#loadIfNewer(latest);
  }

  /**
   * Loads a table once it is durable, so that a crash cannot bring back an older one. If the disk is unhealthy or too
   * slow, the table is loaded without that guarantee, because the node would otherwise keep granting revoked access.
   */
  async #loadIfNewer(offered: VersionedUserTable): Promise<void> {
    if (offered.revision <= this.#revision || isDeepStrictEqual(offered, this.#rejected)) return;
    const { cluster, clock, usersFile } = this.#deps;
    if (this.#newest === undefined || offered.revision > this.#newest.revision) {
      usersFile.saveUsers(offered.revision, Buffer.from(JSON.stringify(offered.table)));
      this.#newest = offered;
    }
    const { revision, table } = this.#newest;
    const deadline = clock.now() + LOAD_DELAY_MS_MAX;
    await this.#waitUntilSaved(revision, () => cluster.metaReplica.isDiskUnhealthy || clock.now() >= deadline);
    if (revision <= this.#revision || table === this.#rejected?.table) return;
    this.#revision = revision;
    this.#loadedTable = table;
    this.#accounts.setUsers(table.users);
    this.#onChange();
    if (!this.#accounts.hasAdministrator)
      this.#deps.logger.warn(
        'access control is enabled, but this node has no root token and no admin user: see docs/how-to/deploy/users.md',
      );
  }
}
