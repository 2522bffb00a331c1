// Keeps the accounts of a node with access control up to date.
import type { Access } from './access.js';
import type { Accounts } from './accounts.js';
import type { KvContext } from './context.js';
import { UserRow, type UserVersion } from './user-row.js';

const LOOK_MS = 200;
const ignore = (): void => undefined;

/**
 * It reads its own store, which needs no majority. And it asks the leader when it finds one, and when it is told of a change: a node that
 * has much log to apply must not go by old users meanwhile. Whatever has the higher revision counts.
 */
export class UserNews {
  readonly #context: KvContext;
  readonly #row: UserRow;
  readonly #accounts: Accounts;
  readonly #access: Access;
  #revision = -1;
  /** How far the store was applied at the last look, and who led at the last question. */
  #applied = 0;
  #leader = 0;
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
    // What fails is tried again.
    if (!this.#isLooking) this.#look().catch(ignore);
    if (!this.#isAsking) this.#ask().catch(ignore);
  }

  async refresh(): Promise<void> {
    this.#adopt(await this.#row.newest());
  }

  async #look(): Promise<void> {
    const { applier, node } = this.#context.host.group;
    const { applied } = applier;
    // After a crash the store is older than the log at first.
    if (applied === this.#applied || (this.#revision < 0 && applied < node.commit)) return;
    this.#isLooking = true;
    try {
      if ((await this.#row.revisionHere()) > this.#revision) this.#adopt(await this.#row.here());
      this.#applied = applied;
    } finally {
      this.#isLooking = false;
    }
  }

  async #ask(): Promise<void> {
    const { leader } = this.#context.host.group.node;
    this.#isAsking = true;
    try {
      if (leader !== 0 && leader !== this.#leader) await this.refresh();
      this.#leader = leader;
    } finally {
      this.#isAsking = false;
    }
  }

  #adopt({ revision, table }: UserVersion): void {
    if (revision <= this.#revision) return;
    this.#revision = revision;
    this.#accounts.adopt(table.users);
    this.#access.review();
    if (!this.#accounts.hasAdministrator)
      this.#context.logger.warn('access control is on, and this node knows no administrator: see docs/security.md');
  }
}
