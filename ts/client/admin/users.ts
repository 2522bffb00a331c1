// The `Users` API: manages users, their rights and their tokens. See docs/how-to/deploy/users.md.

import type { Random } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import { secretBytes } from '../../base/token.js';
import { FRAME, META_GROUP } from '../../proto/frame.js';
import { decodeJson, encodeJson } from '../../proto/json-frames.js';
import {
  hashToken,
  type Rights,
  type TokenInfo,
  type TokenTimes,
  tokenIdFromHash,
  type User,
  type UserChange,
  type UsersRequest,
  type Whoami,
} from '../../proto/users.js';
import type { CallOptions } from '../key-value.js';
import { CALL_OPTION_NAMES, validateOptionNames } from '../options.js';
import { type AdminRequests, awaitAdminChange } from './requests.js';

export type { Rights, TokenInfo, TokenTimes, User, UserLimits, Whoami } from '../../proto/users.js';

const TOKEN_SECRET_BYTES = 32;
const CHANGE_ID_BYTES = 8;

/** A newly issued token, including its secret. */
export interface IssuedToken extends TokenInfo {
  /** The secret that a client presents. The cluster stores only its hash, so it cannot be retrieved later. */
  readonly token: string;
  /**
   * With `retireMs`, the nodes that have not confirmed the new expiry of the other tokens. This is not reported as an
   * error, because the secret would be lost. See {@link Users.confirm}.
   */
  readonly unconfirmedNodes: readonly number[];
}

/**
 * Manages users and their tokens. Available as `store.users` and `client.users`. See docs/how-to/deploy/users.md.
 *
 * Every method except `whoami` requires the `admin` right, and otherwise rejects with `ERAFT_FORBIDDEN`. A change
 * resolves once it has taken effect on every reachable node. If it fails with the outcome `unknown`, it may still be
 * applied.
 *
 * A change that takes access away (`remove`, `revoke`, and an `update` that drops a right) resolves only if every node
 * of the cluster has it on disk. Otherwise it rejects with `ERAFT_UNCONFIRMED`, and names the nodes that lack it. The
 * change is then applied, but those nodes may grant the old access until they reach the leader. An `update` that sets
 * rights but grants nothing new is treated in the same way, because it may be the retry of one that dropped a right.
 */
export interface Users {
  /**
   * Lists all users, sorted by name.
   *
   * @returns Each user with its rights and the ids of its tokens. Secrets are not included.
   * @example
   * for (const { name, tokens } of await client.users.list()) console.log(name, tokens.length);
   */
  list(options?: CallOptions): Promise<readonly User[]>;
  /**
   * Creates a user without any tokens. Call `issue` to create one.
   *
   * @param name - The new user's name.
   * @param rights - The rights to grant; omitted rights are denied. `read` and `write` each list up to 32 key prefixes
   *   of at most 256 bytes.
   * @returns The new user.
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST` if the name or the rights are invalid, or `ERAFT_TLS` if they
   *   include `certificate` and the node does not accept client certificates (`tls.clientCerts`).
   * @example
   * await client.users.add('billing', { read: ['price/'], write: ['invoice/'] });
   */
  add(name: string, rights: Partial<Rights>, options?: CallOptions): Promise<User>;
  /**
   * Replaces the given fields of a user's rights, and leaves the others unchanged. The user's connections are closed;
   * clients reconnect automatically.
   *
   * @returns The updated user.
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST` if the user does not exist or the rights are invalid, or
   *   `ERAFT_TLS` if the update grants `certificate` and the node does not accept client certificates.
   * @example
   * await client.users.update('billing', { limits: { requestsPerSecond: 1_000 } });
   */
  update(name: string, rights: Partial<Rights>, options?: CallOptions): Promise<User>;
  /**
   * Deletes a user, revokes its tokens and closes its connections.
   *
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST` if the user does not exist.
   * @example
   * await client.users.remove('billing');
   */
  remove(name: string, options?: CallOptions): Promise<void>;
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
  issue(name: string, options?: CallOptions & TokenTimes): Promise<IssuedToken>;
  /**
   * Revokes a token and closes the connections that authenticated with it.
   *
   * @param tokenId - The token's `id`, as returned by `issue` or `list`; not the secret.
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST` if the user or the token does not exist.
   * @example
   * const { id } = await client.users.issue('billing');
   * await client.users.revoke('billing', id);
   */
  revoke(name: string, tokenId: string, options?: CallOptions): Promise<void>;
  /**
   * Checks that every node has all user changes so far on disk. Call it after `ERAFT_UNCONFIRMED`.
   *
   * @throws {@link EraftError} `ERAFT_UNCONFIRMED` if a node does not confirm that within three seconds.
   * @example
   * await client.users.confirm();
   */
  confirm(options?: CallOptions): Promise<void>;
  /** @internal */
  restoreToken: UserAdmin['restoreToken'];
  /**
   * Returns the caller's name and rights. Every user may call it.
   *
   * @example
   * const { name, admin } = await client.users.whoami();
   */
  whoami(options?: CallOptions): Promise<Whoami>;
}

interface ChangeResponse {
  /** The affected user, unless it no longer exists. */
  readonly users: readonly User[];
  readonly unconfirmedNodes: readonly number[];
}

/** Implements {@link Users} by sending JSON requests. */
export class UserAdmin implements Users {
  readonly #requests: AdminRequests;
  readonly #secretRandom: Random | undefined;

  constructor(requests: AdminRequests, secretRandom: Random | undefined) {
    this.#requests = requests;
    this.#secretRandom = secretRandom;
  }

  async list(options?: CallOptions): Promise<readonly User[]> {
    return (await this.#request<{ users: User[] }>({ type: 'list' }, options)).users;
  }

  async add(name: string, rights: Partial<Rights>, options?: CallOptions): Promise<User> {
    return (await this.#changeAndConfirm({ type: 'add', name, rights }, options)) ?? throwSuperseded();
  }

  async update(name: string, rights: Partial<Rights>, options?: CallOptions): Promise<User> {
    return (await this.#changeAndConfirm({ type: 'update', name, rights }, options)) ?? throwSuperseded();
  }

  async remove(name: string, options?: CallOptions): Promise<void> {
    await this.#changeAndConfirm({ type: 'remove', name }, options);
  }

  async issue(name: string, options: CallOptions & TokenTimes = {}): Promise<IssuedToken> {
    validateOptionNames('issue', options, ['ttlMs', 'retireMs', ...CALL_OPTION_NAMES]);
    const { ttlMs, retireMs, ...callOptions } = options;
    // The secret is generated here, and only its hash is sent.
    const token = `eraft_${secretBytes(TOKEN_SECRET_BYTES, this.#secretRandom).toString('base64url')}`;
    const hash = hashToken(token);
    const { users, unconfirmedNodes } = await this.#sendChange(
      { type: 'issue', name, hash, ttlMs, retireMs },
      callOptions,
    );
    const info = users[0]?.tokens.find(({ id }) => id === tokenIdFromHash(hash)) ?? throwSuperseded();
    return { token, ...info, unconfirmedNodes };
  }

  /** Adds a token of a backup, which has only its hash. */
  async restoreToken(name: string, hash: string, ttlMs: number | undefined): Promise<void> {
    await this.#sendChange({ type: 'issue', name, hash, ttlMs }, undefined);
  }

  async revoke(name: string, tokenId: string, options?: CallOptions): Promise<void> {
    await this.#changeAndConfirm({ type: 'revoke', name, id: tokenId }, options);
  }

  async confirm(options?: CallOptions): Promise<void> {
    assertConfirmed('the latest users are not in force everywhere', await this.#request({ type: 'confirm' }, options));
  }

  async whoami(options?: CallOptions): Promise<Whoami> {
    return await this.#request({ type: 'whoami' }, options);
  }

  /** Makes a change, and returns the user's state after it, or undefined if the user no longer exists. */
  async #changeAndConfirm(request: UserChange, options: CallOptions | undefined): Promise<User | undefined> {
    const response = await this.#sendChange(request, options);
    assertConfirmed('the change was applied, but is not in force everywhere', response);
    return response.users[0];
  }

  #sendChange(request: UserChange, options: CallOptions | undefined): Promise<ChangeResponse> {
    // The `change` field is a random id, which lets the cluster recognize a retry of this request.
    const change = secretBytes(CHANGE_ID_BYTES, this.#secretRandom).toString('hex');
    const response = this.#request<ChangeResponse>({ ...request, change }, options);
    return awaitAdminChange(response, options);
  }

  #request<T>(request: UsersRequest, options: CallOptions | undefined): Promise<T> {
    const frame = encodeJson(request, FRAME.users, META_GROUP, /* request id */ 0);
    const decode = (body: Uint8Array): T => decodeJson(body, LIMITS.clientFrameBytesMax) as T;
    return this.#requests
      .begin(options)
      .send('the user management request', FRAME.users, FRAME.usersReply, frame, decode);
  }
}

function assertConfirmed(summary: string, response: Omit<ChangeResponse, 'users'>): void {
  const { unconfirmedNodes: nodes } = response;
  if (nodes.length === 0) return;
  const subject = nodes.length === 1 ? `node ${nodes[0]} has` : `nodes ${nodes.join(', ')} have`;
  throw new EraftError('ERAFT_UNCONFIRMED', `${summary}: ${subject} not confirmed, and may still grant revoked access`);
}

/** Reports that the response lacks the user or token that was just written, because a concurrent change removed it. */
function throwSuperseded(): never {
  throw new EraftError(
    'ERAFT_OUTCOME_UNKNOWN',
    'the change was applied, but a later change has undone it; list the users to see the current state',
  );
}
