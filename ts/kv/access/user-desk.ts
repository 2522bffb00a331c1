import { EraftError } from '../../base/errors.js';
import { META_GROUP, FRAME } from '../../proto/frame.js';
import { encodeJson } from '../../proto/json-frames.js';
import { decodeUsersRequest, type UserChange, type UsersRequest } from '../../proto/users.js';
import type { KvContext } from '../context.js';
import type { Pending } from '../pending.js';
import type { Requester } from '../requester.js';
import { Access, type AccessPolicy, ANYBODY, OPEN_TO_ALL } from './access.js';
import { Accounts } from './accounts.js';
import { Audit } from './audit.js';
import { UserNews } from './user-news.js';
import { UserRow } from './user-row.js';
import { changed, type UserTable, userOf } from './user-table.js';

export interface UserOptions {
  readonly auth: boolean;
  readonly rootToken: string | undefined;
  /** The access policy of a node without `auth`. Default: every caller may do everything. */
  readonly policy: AccessPolicy | undefined;
  /** The wall clock that decides token expiry. */
  readonly unixMs: () => number;
}

/** Sends a request to a peer. Returns false if the peer is unreachable. */
type AskPeer = (frame: Uint8Array, from: Requester, to: number) => boolean;
type Change = UserChange & { readonly change: string };

const WAITING_MAX = 256;

/**
 * Handles requests about users, on any node.
 *
 * SAFETY: concurrent and retried user changes.
 * Claim:   each change is applied once and does not undo another change. In particular, a revoked token stays revoked.
 * Why:     the table is replaced by a compare-and-swap on its revision, and it lists the ids of its recent changes. The
 *          caller is revalidated against the same table version, so a user cannot make a change after the change that
 *          removed it.
 * Tested:  test/access/cluster.test.ts
 */
export class UserDesk {
  readonly access: Access;
  readonly #context: KvContext;
  readonly #row: UserRow;
  readonly #news: UserNews | undefined;
  readonly #unixMs: () => number;
  readonly #askPeer: AskPeer;
  /** The tail of the queue that serializes user changes on this node. Never rejects. */
  #last: Promise<unknown> = Promise.resolve();
  #waiting = 0;

  constructor(context: KvContext, { auth, rootToken, policy, unixMs }: UserOptions, askPeer: AskPeer) {
    const accounts = auth ? new Accounts(rootToken, context.clock, unixMs) : undefined;
    this.access = new Access(accounts?.policy ?? policy ?? OPEN_TO_ALL, new Audit(context.logger, context.clock));
    this.#context = context;
    this.#row = new UserRow(context);
    this.#news = accounts && new UserNews(context, accounts, this.access);
    this.#unixMs = unixMs;
    this.#askPeer = askPeer;
  }

  tick(now: number): void {
    this.#news?.tick(now);
  }

  /** @throws EraftError ERAFT_BAD_REQUEST */
  take(body: Uint8Array, pending: Pending): void {
    this.#answer(decodeUsersRequest(body), pending).then(
      (answer) => pending.reply(encodeJson(answer, FRAME.usersReply, pending.group, pending.request)),
      (cause) => {
        const error = EraftError.is(cause)
          ? cause
          : new EraftError('ERAFT_FAILED', String(cause), { outcome: 'unknown' });
        this.#context.reject(pending, error);
      },
    );
  }

  async #answer(request: UsersRequest, pending: Pending): Promise<object> {
    if ('change' in request) {
      const { users } = await this.#inTurn(() => this.#change(request, pending));
      await this.#tellAll();
      return { users: users.filter(({ name }) => name === request.name).map(userOf) };
    }
    if (request.type === 'whoami') return pending.from.caller?.whoami ?? ANYBODY;
    if (request.type === 'list') return { users: (await this.#row.newest()).table.users.map(userOf) };
    await this.#news?.refresh();
    return {};
  }

  #inTurn<T>(work: () => Promise<T>): Promise<T> {
    if (this.#waiting >= WAITING_MAX)
      throw new EraftError('ERAFT_OVERLOADED', `too many user changes are queued (limit: ${WAITING_MAX}). Retry later`);
    this.#waiting++;
    const done = this.#last.then(work).finally(() => this.#waiting--);
    this.#last = done.catch(() => undefined);
    return done;
  }

  async #change(request: Change, pending: Pending): Promise<UserTable> {
    pending.isChange = true;
    pending.fate = 'in-doubt';
    while (!pending.abandoned()) {
      const { revision, table } = await this.#row.newest();
      if (table.changes.includes(request.change)) return table;
      this.#news?.adopt({ revision, table });
      if (pending.from.caller?.hasLeft)
        throw new EraftError('ERAFT_FORBIDDEN', 'the token or the rights of the caller changed while the request was waiting');
      const next = changed(table, request, this.#unixMs());
      if (await this.#row.replace(revision, next)) return next;
    }
    throw new EraftError('ERAFT_TIMEOUT', 'the user change was abandoned: the request timed out or the client disconnected');
  }

  /**
   * Makes all nodes reload the user table, so that a change is in force before its response is sent. A node that does
   * not respond in time learns of the change from its log.
   */
  async #tellAll(): Promise<void> {
    const { id, ids } = this.#context.host.membership;
    const tell = (node: number): Promise<void> =>
      new Promise((resolve) => {
        const frame = encodeJson({ what: 'refresh' }, FRAME.users, META_GROUP, 0);
        if (!this.#askPeer(frame, { alive: true, reply: () => resolve() }, node)) resolve();
      });
    await Promise.allSettled([this.#news?.refresh(), ...ids.filter((node) => node !== id).map(tell)]);
  }
}
