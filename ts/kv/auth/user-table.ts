// The user table, which is stored as one JSON value, and the changes that can be applied to it.
import { KiB, LIMITS } from '../../base/limits.js';
import type { TimeBounds } from '../../multiraft/peers/wall-clocks.js';
import {
  NO_RIGHTS,
  prefixToBytes,
  type Rights,
  type TokenInfo,
  throwBadRequest,
  tokenIdFromHash,
  type User,
  type UserChange,
  validateRights,
  validateUserName,
} from '../../proto/users.js';

/** An access token of a user. Only its hash is stored, and its public id is derived from the hash. */
interface StoredToken extends Omit<TokenInfo, 'id'> {
  readonly hash: string;
}

export interface StoredUser {
  readonly name: string;
  readonly rights: Rights;
  readonly tokens: readonly StoredToken[];
}

export interface UserTable {
  readonly users: readonly StoredUser[];
  /** The ids of the most recent changes, used to detect retries. */
  readonly changes: readonly string[];
}

/**
 * A user change with its id. The field `change` is that id, which the client chooses at random so that a retry is
 * recognized.
 */
export type UserChangeRequest = UserChange & { readonly change: string };

export const NO_USERS: UserTable = { users: [], changes: [] };
/** The user name of a caller that presents a node's root token, its built-in administrator credential. */
export const ROOT = 'root';

/** `default` is the user name that Redis clients send when none is configured. */
const RESERVED_NAMES = [ROOT, 'anonymous', 'default'];
const PREFIX_RIGHTS = ['read', 'write'] as const;
const FLAG_RIGHTS = ['admin', 'monitor', 'certificate'] as const;
const TOKENS_MAX = 16;
const CHANGE_IDS_KEPT = 1_024;
/**
 * The size limit of the encoded `users` list. It is 32 KiB below the limit of a stored value, which leaves room for the
 * change ids. Recording a change id thus never makes the table too large, and users and tokens can always be removed.
 */
const USERS_BYTES_MAX = LIMITS.valueBytesMax - 32 * KiB;

export function toTokenInfo({ hash, createdAt, expiresAt }: StoredToken): TokenInfo {
  return { id: tokenIdFromHash(hash), createdAt, expiresAt };
}

export function toUser({ name, rights, tokens }: StoredUser): User {
  return { name, ...rights, tokens: tokens.map(toTokenInfo) };
}

/** Returns undefined if `json` is not a valid user table. */
export function decodeUserTable(json: Uint8Array): UserTable | undefined {
  try {
    const { users, changes }: UserTable = JSON.parse(Buffer.from(json).toString());
    const normalizeToken = ({ hash, createdAt, expiresAt }: StoredToken): StoredToken => ({
      hash: String(hash),
      createdAt: Number(createdAt),
      // Null means that the token never expires. An unreadable time becomes 0, which means expired.
      expiresAt: expiresAt === null ? null : Number(expiresAt) || 0,
    });
    const validatedUsers = users.map(({ name, rights, tokens }) => ({
      name: validateUserName(name),
      rights: { ...NO_RIGHTS, ...validateRights(rights) },
      tokens: tokens.map(normalizeToken),
    }));
    return { users: validatedUsers, changes: changes.map(String) };
  } catch {
    return undefined;
  }
}

/**
 * Returns the table that results from applying `request`.
 *
 * @param now - The bounds of the Unix time. They are far apart if the nodes' clocks disagree.
 * @throws EraftError ERAFT_BAD_REQUEST
 */
export function applyUserChange(table: UserTable, request: UserChangeRequest, now: TimeBounds): UserTable {
  const others = table.users.filter(({ name }) => name !== request.name);
  const users = others.concat(applyChangeToUser(table, request, now) ?? []).sort((a, b) => (a.name < b.name ? -1 : 1));
  if (Buffer.byteLength(JSON.stringify(users)) > USERS_BYTES_MAX)
    throwBadRequest(`the user table would exceed its limit of ${USERS_BYTES_MAX} bytes. Remove users or tokens first`);
  return { users, changes: [...table.changes, request.change].slice(-CHANGE_IDS_KEPT) };
}

/**
 * Returns true unless the change certainly leaves all existing access in place. An update that sets rights but grants
 * nothing new counts too: it may repeat a revocation that is in `before`, but that some node has not confirmed.
 *
 * @param before - The table before the change, if it is known.
 */
export function mayRevokeAccess(request: UserChange, before: UserTable | undefined): boolean {
  if (request.type === 'issue') return request.retireMs !== undefined;
  if (request.type !== 'update') return request.type !== 'add';
  const old = before?.users.find(({ name }) => name === request.name)?.rights;
  if (old === undefined) return true;
  const updated = { ...old, ...request.rights };
  const setsRights = [...PREFIX_RIGHTS, ...FLAG_RIGHTS].some((right) => request.rights[right] !== undefined);
  return hasRightBeyond(old, updated) || (setsRights && !hasRightBeyond(updated, old));
}

/** Returns true if the change gives the `certificate` right to a user that lacks it in `before`. */
export function grantsCertificate(request: UserChange, before: UserTable): boolean {
  if (!('rights' in request && request.rights.certificate)) return false;
  return !before.users.some(({ name, rights }) => name === request.name && rights.certificate);
}

/** Returns true if `rights` has a flag or a prefix that `others` lacks. */
function hasRightBeyond(rights: Rights, others: Rights): boolean {
  const hasOtherPrefix = (right: 'read' | 'write'): boolean =>
    rights[right].some((prefix) => !others[right].some((other) => prefixToBytes(other).equals(prefixToBytes(prefix))));
  return FLAG_RIGHTS.some((flag) => rights[flag] && !others[flag]) || PREFIX_RIGHTS.some(hasOtherPrefix);
}

/** Returns the user after the change, or undefined if the change removes the user. */
function applyChangeToUser({ users }: UserTable, request: UserChange, now: TimeBounds): StoredUser | undefined {
  const { name } = request;
  const user = users.find((candidate) => candidate.name === name);
  if (RESERVED_NAMES.includes(name)) throwBadRequest(`the name ${name} is reserved: choose another`);
  if (user === undefined) {
    if (request.type !== 'add') throwBadRequest(`user ${name} does not exist`);
    return { name, rights: { ...NO_RIGHTS, ...request.rights }, tokens: [] };
  }
  switch (request.type) {
    case 'add':
      return throwBadRequest(`user ${name} already exists`);
    case 'update':
      return { ...user, rights: { ...user.rights, ...request.rights } };
    case 'remove':
      return undefined;
    case 'issue':
      if (users.some(({ tokens }) => tokens.some(({ hash }) => hash === request.hash)))
        throwBadRequest('the token is already in use');
      return { ...user, tokens: tokensAfterIssue(user, request, now) };
    case 'revoke': {
      const tokens = user.tokens.filter(({ hash }) => tokenIdFromHash(hash) !== request.id);
      return tokens.length < user.tokens.length
        ? { ...user, tokens }
        : throwBadRequest(`${name} has no token ${request.id}`);
    }
  }
}

/**
 * Returns the user's tokens with the new token added and expired tokens removed. If `retireMs` is set, the user's older
 * tokens expire after at most that long, which lets a token be rotated.
 *
 * A wrong clock must not end a token early. So new expiry times count from `latest`, and a token is removed only if it
 * has expired by `earliest`. A `retireMs` of zero needs no clock.
 */
function tokensAfterIssue(
  user: StoredUser,
  request: UserChange & { readonly type: 'issue' },
  { earliest, latest }: TimeBounds,
): StoredToken[] {
  const { hash, ttlMs, retireMs } = request;
  const withShortenedExpiry = (token: StoredToken): StoredToken =>
    retireMs === undefined
      ? token
      : { ...token, expiresAt: Math.min(latest + retireMs, token.expiresAt ?? Number.POSITIVE_INFINITY) };
  const isUnexpired = ({ expiresAt }: StoredToken): boolean => expiresAt === null || expiresAt > earliest;
  const kept = retireMs === 0 ? [] : user.tokens.map(withShortenedExpiry).filter(isUnexpired);
  if (kept.length >= TOKENS_MAX)
    throwBadRequest(`${user.name} already has the maximum of ${TOKENS_MAX} tokens. Revoke one first`);
  return [...kept, { hash, createdAt: latest, expiresAt: ttlMs === undefined ? null : latest + ttlMs }];
}
