
import type { KvContext } from '../context.js';
import type { Access } from './access.js';
import type { Accounts } from './accounts.js';
import { UserRow, type UserVersion } from './user-row.js';

const LOOK_MS = 200;
const ASK_MS = 2_000;
const ignore = (): void => undefined;

/**
 * Keeps the accounts of a node with access control up to date.
 *
 * It polls the local store, which works without a quorum. It also queries the leader every few seconds and when a peer
 * reports a change, so that a node with a long apply backlog does not use outdated users. The table with the higher
 * revision wins.
 */
export class UserNews {
  readonly #context: KvContext;
  readonly #row: UserRow;
  readonly #accounts: Accounts;
  readonly #access: Access;
  #revision = -1;
  /** The applied index at the last poll of the local store. */
  #applied = 0;
  #askedAt = Number.NEGATIVE_INFINITY;
  #lookedAt = Number.NEGATIVE_INFINITY;
  #isLooking = false;
  #isAsking = false;

  constructor(context: KvContext, accounts: Accounts, access: Access) {
    this.#context = context;
    this.#row = new UserRow(context);
    this.#accounts = accounts;
    this.#access = access;
  }

  tick(now: number): void {
    if (this.#accounts.takeExpired()) this.#access.review();
    if (this.#revision >= 0 && now - this.#lookedAt < LOOK_MS) return;
    this.#lookedAt = now;
    // A failed poll is retried on a later tick.
    if (!this.#isLooking) this.#look().catch(ignore);
    if (!this.#isAsking && now - this.#askedAt >= ASK_MS) this.#ask(now).catch(ignore);
  }

  async refresh(): Promise<void> {
    const now = this.#context.clock.now();
    if ((await this.#row.newestRevision()) > this.#revision) this.adopt(await this.#row.newest());
    this.#accounts.confirm(now);
  }

  async #look(): Promise<void> {
    const { applier, raft } = this.#context.host.group;
    const { applied } = applier;
    // After a crash the store lags behind the log, so the first load waits until the commit index is applied.
    if (applied === this.#applied || (this.#revision < 0 && applied < raft.commit)) return;
    this.#isLooking = true;
    try {
      if ((await this.#row.revisionHere()) > this.#revision) this.adopt(await this.#row.here());
      this.#applied = applied;
    } finally {
      this.#isLooking = false;
    }
  }

  /** If there is no leader, the read waits until one is elected. */
  async #ask(now: number): Promise<void> {
    this.#isAsking = true;
    try {
      await this.refresh();
      this.#askedAt = now;
    } finally {
      this.#isAsking = false;
    }
  }

  adopt({ revision, table }: UserVersion): void {
    if (revision <= this.#revision) return;
    this.#revision = revision;
    this.#accounts.adopt(table.users);
    this.#access.review();
    if (!this.#accounts.hasAdministrator)
      this.#context.logger.warn('access control is enabled, but this node has no root token and no admin user: see docs/security.md');
  }
}
