import type { KvContext } from '../context.js';
import type { AccessControl } from './access-control.js';
import type { Accounts } from './accounts.js';
import { UserStore, type VersionedUserTable } from './user-store.js';

const LOCAL_POLL_MS = 200;
const LEADER_POLL_MS = 2_000;
const ignore = (): void => undefined;

/**
 * Keeps a node's in-memory accounts in sync with the replicated user table. Used only if access control is enabled. The
 * table's revision is a version number that grows with each change.
 *
 * The refresher polls the local store, which works without a quorum. It also queries the leader every few seconds and
 * when a peer reports a change, so that a node with a long apply backlog does not use outdated users. The table with
 * the higher revision wins.
 */
export class UserRefresher {
  readonly #context: KvContext;
  readonly #userStore: UserStore;
  readonly #accounts: Accounts;
  readonly #access: AccessControl;
  /** The revision of the loaded user table, or -1 before the first load. */
  #revision = -1;
  /** The applied index at the last poll of the local store. */
  #polledAppliedIndex = 0;
  #leaderPolledAt = Number.NEGATIVE_INFINITY;
  #localPolledAt = Number.NEGATIVE_INFINITY;
  #isPollingLocal = false;
  #isPollingLeader = false;

  constructor(context: KvContext, accounts: Accounts, access: AccessControl) {
    this.#context = context;
    this.#userStore = new UserStore(context);
    this.#accounts = accounts;
    this.#access = access;
  }

  tick(now: number): void {
    // If a token has expired since the last tick, disconnect the clients whose credentials are no longer valid.
    if (this.#accounts.pollTokenExpiry()) this.#access.revalidateCallers();
    if (this.#revision >= 0 && now - this.#localPolledAt < LOCAL_POLL_MS) return;
    this.#localPolledAt = now;
    // A failed poll is retried on a later tick.
    if (!this.#isPollingLocal) this.#pollLocal().catch(ignore);
    if (!this.#isPollingLeader && now - this.#leaderPolledAt >= LEADER_POLL_MS) this.#pollLeader(now).catch(ignore);
  }

  /** Loads the latest user table with a linearizable read. The accounts then count as up to date for a limited time. */
  async refresh(): Promise<void> {
    const now = this.#context.clock.now();
    if ((await this.#userStore.latestRevision()) > this.#revision) this.loadIfNewer(await this.#userStore.readLatest());
    this.#accounts.markConfirmed(now);
  }

  async #pollLocal(): Promise<void> {
    // The user table is stored in the meta group, the Raft group that holds cluster metadata.
    const { applier, raft } = this.#context.multiRaft.metaReplica;
    const { applied } = applier;
    // After a crash the store lags behind the log, so the first load waits until the commit index is applied.
    if (applied === this.#polledAppliedIndex || (this.#revision < 0 && applied < raft.commit)) return;
    this.#isPollingLocal = true;
    try {
      if ((await this.#userStore.localRevision()) > this.#revision) this.loadIfNewer(await this.#userStore.readLocal());
      this.#polledAppliedIndex = applied;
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

  loadIfNewer({ revision, table }: VersionedUserTable): void {
    if (revision <= this.#revision) return;
    this.#revision = revision;
    this.#accounts.setUsers(table.users);
    this.#access.revalidateCallers();
    if (!this.#accounts.hasAdministrator)
      this.#context.logger.warn(
        'access control is enabled, but this node has no root token and no admin user: see docs/security.md',
      );
  }
}
