import { META_GROUP } from '../../proto/frame.js';
import type { NodeDeps } from '../node-deps.js';
import type { Accounts } from './accounts.js';
import type { UserStore, VersionedUserTable } from './user-store.js';
import { NO_USERS, type UserTable } from './user-table.js';

const LOCAL_POLL_MS = 200;
const LEADER_POLL_MS = 2_000;
/** How long a new table waits for the disk before it is loaded anyway. */
export const LOAD_DELAY_MS_MAX = 1_000;
const ignore = (): void => undefined;

export interface UserRefresherDeps extends NodeDeps<'cluster' | 'turns' | 'stateMachine' | 'clock' | 'logger'> {
  readonly userStore: UserStore;
}

/**
 * Keeps a node's in-memory accounts in sync with the replicated user table. Used only if access control is enabled.
 *
 * The refresher polls the local store, which works without a quorum. It also queries the leader every few seconds and
 * when a peer reports a change, so that a node with a long apply backlog does not use outdated users. The table with
 * the higher revision wins.
 *
 * SAFETY: a node serves users without a quorum of the meta group.
 * Claim:   once a revocation has reported success, no node accepts the revoked access, even after a crash.
 * Why:     success requires every member to confirm that its store has flushed the table (`waitUntilDurable`), so a
 *          restart loads that table or a newer one. A node that joins later loads no table from its store until it has
 *          applied the configuration that added it, which follows the revocation in the log.
 * Assumes: the data directory is not replaced by an older copy.
 * Tested:  test/integration/auth/cluster.test.ts
 */
export class UserRefresher {
  readonly #deps: UserRefresherDeps;
  readonly #accounts: Accounts;
  readonly #onChange: () => void;
  /** The revision of the loaded user table, or -1 before the first load. */
  #revision = -1;
  #loadedTable = NO_USERS;
  /** The highest revision that is loaded, or is waiting for the disk. */
  #seenRevision = -1;
  /** The applied index at the last poll of the local store. */
  #polledAppliedIndex = 0;
  /** The latest table revision and configuration index in the local store, and an applied index that includes both. */
  #stored = { revision: 0, confIndex: 0, appliedIndex: 0 };
  #leaderPolledAt = Number.NEGATIVE_INFINITY;
  #localPolledAt = Number.NEGATIVE_INFINITY;
  #isPollingLocal = false;
  #hasLocalPollFailed = false;
  #isPollingLeader = false;

  /** @param onChange - Called after a table was loaded. */
  constructor(deps: UserRefresherDeps, accounts: Accounts, onChange: () => void) {
    this.#deps = deps;
    this.#accounts = accounts;
    this.#onChange = onChange;
  }

  tick(now: number): void {
    if (this.#revision >= 0 && now - this.#localPolledAt < LOCAL_POLL_MS) return;
    this.#localPolledAt = now;
    // A failed poll is retried on a later tick.
    if (!this.#isPollingLocal) this.#pollLocal().catch(ignore);
    if (!this.#isPollingLeader && now - this.#leaderPolledAt >= LEADER_POLL_MS) this.#pollLeader(now).catch(ignore);
  }

  /** Loads the latest user table with a linearizable read. The accounts then count as up to date for a limited time. */
  async refresh(): Promise<void> {
    const now = this.#deps.clock.now();
    if ((await this.#deps.userStore.latestRevision()) > this.#revision)
      await this.loadIfNewer(await this.#deps.userStore.readLatest());
    this.#accounts.markConfirmed(now);
  }

  /**
   * Waits until the loaded table, or a newer one, would also be loaded after a crash. Returns false if that has not
   * happened by `deadline`.
   */
  waitUntilDurable(deadline: number): Promise<boolean> {
    return this.#waitUntilFlushed(this.#revision, () => this.#deps.clock.now() >= deadline);
  }

  async #waitUntilFlushed(revision: number, shouldGiveUp: () => boolean): Promise<boolean> {
    const { turns, cluster } = this.#deps;
    while (this.#stored.revision < revision || !this.#isStoredFlushed) {
      // The store of a quarantined replica is not read, so waiting would not help.
      if (shouldGiveUp() || cluster.isStopped || cluster.metaReplica.isQuarantined) return false;
      // A poll causes a turn, so only `tick` repeats one that has failed.
      if (!this.#isPollingLocal && !this.#hasLocalPollFailed) this.#pollLocal().catch(ignore);
      await new Promise<void>((resolve) => turns.afterNextTurn(resolve));
    }
    return true;
  }

  get #isStoredFlushed(): boolean {
    return this.#deps.stateMachine.flushedIndex(META_GROUP) >= this.#stored.appliedIndex;
  }

  async #pollLocal(): Promise<void> {
    const { metaReplica, membership } = this.#deps.cluster;
    const applied = metaReplica.appliedIndex;
    // The store lags behind the log after a crash or a join. It may then hold a table that was replaced long ago.
    const isCatchingUp = this.#revision < 0 && applied < Math.max(metaReplica.commitIndex, membership.index);
    if (applied === this.#polledAppliedIndex || isCatchingUp) return;
    this.#isPollingLocal = true;
    try {
      const revision = await this.#deps.userStore.localRevision();
      const newTable = revision > this.#seenRevision ? await this.#deps.userStore.readLocal() : undefined;
      this.#flushIfChanged(revision, membership.index <= applied ? membership.index : this.#stored.confIndex);
      this.#polledAppliedIndex = applied;
      this.#hasLocalPollFailed = false;
      // The load is not awaited, because it may need further polls.
      if (newTable !== undefined) this.loadIfNewer(newTable).catch(ignore);
    } catch {
      this.#hasLocalPollFailed = true;
    } finally {
      this.#isPollingLocal = false;
    }
  }

  /**
   * Flushes the store after a change of the table, and after a change of the configuration, which `#pollLocal` waits
   * for at startup. Without a quorum, a restarted node could not apply the table from its log.
   */
  #flushIfChanged(revision: number, confIndex: number): void {
    if (revision === 0 || (revision === this.#stored.revision && confIndex === this.#stored.confIndex)) return;
    const { stateMachine } = this.#deps;
    this.#stored = { revision, confIndex, appliedIndex: stateMachine.appliedIndex(META_GROUP) };
    if (!this.#isStoredFlushed) stateMachine.flush();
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

  /** Like `loadIfNewer`, but avoids the wait for the disk if the table leaves the user `name` as it is. */
  async loadIfUserChanged(name: string | undefined, latest: VersionedUserTable): Promise<void> {
    const userIn = ({ users }: UserTable) => users.find((user) => user.name === name);
    if (JSON.stringify(userIn(latest.table)) !== JSON.stringify(userIn(this.#loadedTable)))
      await this.loadIfNewer(latest);
  }

  /**
   * Loads a table once it is durable, so that a crash cannot bring back an older one. If the disk is full, stalled or
   * too slow, the table is loaded without that guarantee, because the node would otherwise keep granting revoked
   * access.
   */
  async loadIfNewer({ revision, table }: VersionedUserTable): Promise<void> {
    if (revision <= this.#revision) return;
    this.#seenRevision = Math.max(this.#seenRevision, revision);
    const { clock, cluster } = this.#deps;
    const deadline = clock.now() + LOAD_DELAY_MS_MAX;
    await this.#waitUntilFlushed(revision, () => cluster.metaReplica.isDiskUnhealthy || clock.now() >= deadline);
    if (revision <= this.#revision) return;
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
