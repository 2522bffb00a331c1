// The `Users` API: manages users, their rights and their tokens. See docs/security.md.

import { randomBytes } from 'node:crypto';
import { EraftError } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import { DEFAULT_GROUP, FRAME } from '../../proto/frame.js';
import { decodeJson, encodeJson } from '../../proto/json-frames.js';
import {
  hashOfToken,
  idOfHash,
  type Rights,
  type TokenInfo,
  type TokenTimes,
  type User,
  type UserChange,
  type UsersRequest,
  type Whoami,
} from '../../proto/users.js';
import type { CallOptions } from '../key-value.js';
import { CALL_NAMES, demandNames } from '../options.js';
import { change } from './cluster.js';
import { asker, type CopyParts } from './copies.js';

export type { Rights, TokenInfo, TokenTimes, User, UserLimits, Whoami } from '../../proto/users.js';

/** A newly issued token, including its secret. */
export interface IssuedToken extends TokenInfo {
  /** The secret that a client presents. The cluster stores only its hash, so it cannot be retrieved later. */
  readonly token: string;
}

/**
 * Manages users and their tokens. Available as `store.users` and `client.users`. See docs/security.md.
 *
 * Every method except `whoami` requires the `admin` right, and otherwise rejects with `ERAFT_FORBIDDEN`. A change
 * resolves once it has taken effect on every reachable node. If it fails with the outcome `unknown`, it may still be
 * applied.
 */
export interface Users {
  /**
   * Lists all users, sorted by name.
   *
   * @returns Each user with its rights and the ids of its tokens. Secrets are not included.
   * @example
   * for (const { name, tokens } of await client.users.list()) console.log(name, tokens.length);
   */
  list(o?: CallOptions): Promise<readonly User[]>;
  /**
   * Creates a user without any tokens. Call `issue` to create one.
   *
   * @param name - The new user's name.
   * @param rights - The rights to grant; omitted rights are denied. `read` and `write` each list up to 32 key prefixes
   *   of at most 256 bytes.
   * @returns The new user.
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST` if the name or the rights are invalid.
   * @example
   * await client.users.add('billing', { read: ['price/'], write: ['invoice/'] });
   */
  add(name: string, rights: Partial<Rights>, o?: CallOptions): Promise<User>;
  /**
   * Replaces the given fields of a user's rights, and leaves the others unchanged. The user's connections are closed;
   * clients reconnect automatically.
   *
   * @returns The updated user.
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST` if the user does not exist or the rights are invalid.
   * @example
   * await client.users.update('billing', { limits: { requestsPerSecond: 1_000 } });
   */
  update(name: string, rights: Partial<Rights>, o?: CallOptions): Promise<User>;
  /**
   * Deletes a user, revokes its tokens and closes its connections.
   *
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST` if the user does not exist.
   * @example
   * await client.users.remove('billing');
   */
  remove(name: string, o?: CallOptions): Promise<void>;
  /**
   * Creates an additional token for a user.
   *
   * @param options.ttlMs - The token's lifetime in milliseconds. Default: it never expires.
   * @param options.retireMs - Makes the user's other tokens expire within this many milliseconds, which rotates tokens
   *   without downtime. Default: they are unchanged.
   * @returns The token with its secret, which cannot be retrieved later.
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST` if the user does not exist.
   * @example
   * const { id, token } = await client.users.issue('billing', { retireMs: 3_600_000 });
   */
  issue(name: string, o?: CallOptions & TokenTimes): Promise<IssuedToken>;
  /**
   * Revokes a token and closes the connections that authenticated with it.
   *
   * @param tokenId - The token's `id`, as returned by `issue` or `list`; not the secret.
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST` if the user or the token does not exist.
   * @example
   * await client.users.revoke('billing', id);
   */
  revoke(name: string, tokenId: string, o?: CallOptions): Promise<void>;
  /**
   * Returns the caller's name and rights. Every user may call it.
   *
   * @example
   * const { name, admin } = await client.users.whoami();
   */
  whoami(o?: CallOptions): Promise<Whoami>;
}

/** Implements {@link Users} by sending JSON requests. */
export class LinkedUsers implements Users {
  readonly #parts: CopyParts;

  constructor(parts: CopyParts) {
    this.#parts = parts;
  }

  async list(o?: CallOptions): Promise<readonly User[]> {
    return (await this.#ask<{ users: User[] }>({ what: 'list' }, o)).users;
  }

  async add(name: string, rights: Partial<Rights>, o?: CallOptions): Promise<User> {
    return (await this.#change({ what: 'add', name, rights }, o)) ?? overtaken();
  }

  async update(name: string, rights: Partial<Rights>, o?: CallOptions): Promise<User> {
    return (await this.#change({ what: 'update', name, rights }, o)) ?? overtaken();
  }

  async remove(name: string, o?: CallOptions): Promise<void> {
    await this.#change({ what: 'remove', name }, o);
  }

  async issue(name: string, o: CallOptions & TokenTimes = {}): Promise<IssuedToken> {
    demandNames('issue', o, ['ttlMs', 'retireMs', ...CALL_NAMES]);
    const { ttlMs, retireMs, ...rest } = o;
    const token = `eraft_${randomBytes(32).toString('base64url')}`;
    const hash = hashOfToken(token);
    const user = await this.#change({ what: 'issue', name, hash, ttlMs, retireMs }, rest);
    return { token, ...(user?.tokens.find(({ id }) => id === idOfHash(hash)) ?? overtaken()) };
  }

  async revoke(name: string, tokenId: string, o?: CallOptions): Promise<void> {
    await this.#change({ what: 'revoke', name, id: tokenId }, o);
  }

  async whoami(o?: CallOptions): Promise<Whoami> {
    return await this.#ask({ what: 'whoami' }, o);
  }

  async #change(request: UserChange, o: CallOptions | undefined): Promise<User | undefined> {
    const asked = this.#ask<{ users: User[] }>({ ...request, change: randomBytes(8).toString('hex') }, o);
    return (await change(asked, o)).users[0];
  }

  #ask<T>(request: UsersRequest, o: CallOptions | undefined): Promise<T> {
    const frame = encodeJson(request, FRAME.users, DEFAULT_GROUP, 0);
    const decode = (body: Uint8Array): T => decodeJson(body, LIMITS.clientFrameBytesMax) as T;
    return asker(this.#parts, o)('the user management request', FRAME.users, FRAME.usersReply, frame, decode);
  }
}

function overtaken(): never {
  throw new EraftError('ERAFT_OUTCOME_UNKNOWN', 'the change was applied, but a later change has undone it; list the users to see the current state');
}
