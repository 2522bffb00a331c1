// Users, and what is asked about them: JSON in a frame, since it is rare. docs/protocol.md describes each field.
import { createHash } from 'node:crypto';
import { isWellFormed, type JsonBytes } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';
import { KiB } from '../base/limits.js';
import { decodeJson } from './json-frames.js';

/** Each node counts for itself. Absent: no limit. */
export interface UserLimits {
  /** Each key or range that is read or written counts as one. */
  readonly requestsPerSecond?: number;
  /** Of requests and answers together. */
  readonly bytesPerSecond?: number;
  /** Of clients and of Redis, and HTTP requests that are being answered. */
  readonly connections?: number;
  /** And subscriptions of Redis. */
  readonly watches?: number;
}

/** What a user may do. */
export interface Rights {
  /** Prefixes of the keys that it may read and watch; '' is all keys. Text, or `{ base64 }` for other bytes. */
  readonly read: readonly JsonBytes[];
  /** Of those that it may write as well. */
  readonly write: readonly JsonBytes[];
  /** It sees metrics, status, nodes and shards. */
  readonly monitor: boolean;
  /** It may do everything: all keys, the cluster, backups and users. */
  readonly admin: boolean;
  /** A client certificate whose common name is the user's name does in the place of a token. */
  readonly certificate: boolean;
  readonly limits: UserLimits;
}

/** What can be told of a token. Times are Unix time in ms. */
export interface TokenInfo {
  readonly id: string;
  readonly createdAt: number;
  /** null: never. */
  readonly expiresAt: number | null;
}

export interface User extends Rights {
  readonly name: string;
  readonly tokens: readonly TokenInfo[];
}

/** A caller, as the node sees it that was asked. */
export interface Whoami extends Rights {
  readonly name: string;
  /** false: nobody has asked who it is. */
  readonly authenticated: boolean;
  /** With which it came, if that is a user's. */
  readonly token: TokenInfo | null;
}

export interface TokenTimes {
  /** The token expires after so many milliseconds. Default: never. */
  readonly ttlMs?: number | undefined;
  /** The other tokens of the user expire after so many, at the latest. Default: they stay as they are. */
  readonly retireMs?: number | undefined;
}

export type UserChange = { readonly name: string } & (
  | { readonly what: 'add' | 'update'; readonly rights: Partial<Rights> }
  | { readonly what: 'remove' }
  | ({ readonly what: 'issue'; readonly hash: string } & TokenTimes)
  | { readonly what: 'revoke'; readonly id: string }
);

export type UsersRequest =
  /** `change`: drawn by who asks. A request that comes again is done once. */
  | (UserChange & { readonly change: string })
  /** `refresh`: the node is to know the users of now before it answers. */
  | { readonly what: 'list' | 'whoami' | 'refresh' };

export const NO_RIGHTS: Rights = { read: [], write: [], monitor: false, admin: false, certificate: false, limits: {} };
export const USERS_REQUEST_BYTES_MAX = 128 * KiB;
export const TOKEN_MS_MAX = 100 * 365 * 86_400_000;

/** Of each list. Both together are a fence: proto/command.fbs. */
const PREFIXES_MAX = 32;
const PREFIX_BYTES_MAX = 256;
const LIMIT_NAMES = ['requestsPerSecond', 'bytesPerSecond', 'connections', 'watches'];

/** Tokens are random and long, so a quick hash without salt keeps them. */
export function hashOfToken(token: string): string {
  return createHash('sha256').update(token).digest('hex');
}

export function idOfHash(hash: string): string {
  return hash.slice(0, 12);
}

export function bytesOfPrefix(prefix: JsonBytes): Buffer {
  return typeof prefix === 'string' ? Buffer.from(prefix) : Buffer.from(prefix.base64, 'base64');
}

/** No message repeats what was given: it may be a token in the wrong place. @throws ERAFT_BAD_REQUEST */
export function decodeUsersRequest(body: Uint8Array): UsersRequest {
  const asked = fieldsOf(decodeJson(body, USERS_REQUEST_BYTES_MAX), 'the request');
  const { what } = asked;
  if (what === 'list' || what === 'whoami' || what === 'refresh') return { what };
  const name = checkedName(asked.name);
  const change = digits(asked.change, 16, 'change');
  switch (what) {
    case 'add':
    case 'update':
      return { what, name, change, rights: checkedRights(asked.rights) };
    case 'remove':
      return { what, name, change };
    case 'issue': {
      const ttlMs = whole(asked.ttlMs, 1, TOKEN_MS_MAX, 'ttlMs');
      const retireMs = whole(asked.retireMs, 0, TOKEN_MS_MAX, 'retireMs');
      return { what, name, change, hash: digits(asked.hash, 64, 'hash'), ttlMs, retireMs };
    }
    case 'revoke':
      return { what, name, change, id: digits(asked.id, 12, 'the id of a token') };
    default:
      return refuse('that cannot be asked about users');
  }
}

/** @throws ERAFT_BAD_REQUEST */
export function checkedName(name: unknown): string {
  if (typeof name === 'string' && /^(?!eraft_.{43})[a-z\d][\w.@-]{0,63}$/i.test(name)) return name;
  return refuse('the name of a user has 1 to 64 letters, digits and signs of _.@-, and is no token');
}

/** @throws ERAFT_BAD_REQUEST */
export function checkedRights(given: unknown): Partial<Rights> {
  const rights = fieldsOf(given, 'the rights');
  for (const [name, value] of Object.entries(rights)) {
    if (!Object.hasOwn(NO_RIGHTS, name)) refuse(`the rights of a user are ${Object.keys(NO_RIGHTS).join(', ')}`);
    if (name === 'limits') checkLimits(value);
    else if (name === 'read' || name === 'write') checkPrefixes(value, name);
    else if (typeof value !== 'boolean') refuse(`${name} must be true or false`);
  }
  return rights;
}

function checkLimits(given: unknown): void {
  for (const [name, value] of Object.entries(fieldsOf(given, 'limits'))) {
    if (!LIMIT_NAMES.includes(name)) refuse(`the limits of a user are ${LIMIT_NAMES.join(', ')}`);
    whole(value, 1, Number.MAX_SAFE_INTEGER, name);
  }
}

function checkPrefixes(list: unknown, name: string): void {
  const fits = (prefix: unknown): boolean => isJsonBytes(prefix) && bytesOfPrefix(prefix).length <= PREFIX_BYTES_MAX;
  if (Array.isArray(list) && list.length <= PREFIXES_MAX && list.every(fits)) return;
  refuse(
    `${name} must be a list of at most ${PREFIXES_MAX} prefixes: text or { base64 }, of at most ${PREFIX_BYTES_MAX} bytes`,
  );
}

/** Strict: bad base64 would be no bytes, and so the prefix of all keys. */
function isJsonBytes(value: unknown): value is JsonBytes {
  if (typeof value === 'string') return isWellFormed(value);
  const { base64, ...rest } = fieldsOf(value, 'a prefix that is no text');
  if (typeof base64 !== 'string' || Object.keys(rest).length > 0) return false;
  return Buffer.from(base64, 'base64').toString('base64') === base64;
}

function fieldsOf(value: unknown, what: string): Readonly<Record<string, unknown>> {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) refuse(`${what} must be an object`);
  return value as Record<string, unknown>;
}

function whole(value: unknown, least: number, most: number, name: string): number | undefined {
  if (value === undefined) return undefined;
  if (typeof value === 'number' && Number.isInteger(value) && value >= least && value <= most) return value;
  return refuse(`${name} must be a whole number from ${least} to ${most}`);
}

function digits(value: unknown, count: number, name: string): string {
  if (typeof value === 'string' && value.length === count && /^[\da-f]+$/.test(value)) return value;
  return refuse(`${name} must be ${count} hexadecimal digits`);
}

function refuse(why: string): never {
  throw new EraftError('ERAFT_BAD_REQUEST', why);
}
