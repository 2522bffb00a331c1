// The access policy of a node with access control, based on an in-memory copy of the user table.
//
// SAFETY: access control never fails open.
// Claim:   a node with `auth` accepts only its root token, or the token or certificate of a user.
// Why:     `auth` is an option of the node, not part of the replicated data. A user table that is not loaded yet,
//          unreadable, or missing from a backup is treated as empty.
// Limits: a partitioned node keeps its last known users. From startup until a quorum has confirmed the table, and again
// once the last confirmation is `CONFIRMATION_VALID_MS` old, users are allowed only stale reads and status requests.
// Tested:  test/access
import { compareBytes, equalBytes, prefixEnd } from '../../base/bytes.js';
import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { prefixToBytes, hashToken, type Rights, type TokenInfo, type Whoami } from '../../proto/users.js';
import { type AccessPolicy, ANYBODY, type Identity, type KeyRange, type Need, OneKey, UNRESTRICTED } from './access.js';
import { Allowance, Share } from './allowance.js';
import { infoOf, ROOT, type StoredUser } from './user-table.js';

/** A user's identity. The object is replaced when the user's rights change. */
interface Account extends Identity {
  readonly rights: Rights;
}

/**
 * How long a quorum's confirmation of the user table is trusted. Longer than an election, so that requests wait through
 * an election as they do without access control.
 */
const TRUST_MS = 10_000;
const NEVER = Number.POSITIVE_INFINITY;
const AS_ROOT: Identity = { name: ROOT, may: 'everything', whoami: { ...ANYBODY, name: ROOT, authenticated: true } };

export class Accounts {
  readonly #rootHash: string | undefined;
  readonly #clock: Clock;
  readonly #unixMs: () => number;
  /** Undefined until the user table has been loaded. */
  #byName: ReadonlyMap<string, Account> | undefined;
  /** Keyed by token hash, so that lookup timing reveals nothing about a token. */
  readonly #byHash = new Map<string, { readonly account: Account; readonly token: TokenInfo }>();
  /** The expiry times of all tokens, in descending order. */
  #ends: number[] = [];
  #confirmedAt = Number.NEGATIVE_INFINITY;
  readonly #isInDoubt = (): boolean => this.#clock.now() - this.#confirmedAt > TRUST_MS;

  constructor(rootToken: string | undefined, clock: Clock, unixMs: () => number) {
    this.#rootHash = rootToken === undefined ? undefined : hashToken(rootToken);
    this.#clock = clock;
    this.#unixMs = unixMs;
  }

  get hasAdministrator(): boolean {
    return this.#rootHash !== undefined || [...(this.#byName?.values() ?? [])].some(({ rights }) => rights.admin);
  }

  readonly policy: AccessPolicy = (door, credentials) => {
    // a process that can reach the IPC socket can also read the data directory
    if (door === 'shared') return UNRESTRICTED;
    if (credentials === undefined) return undefined;
    const { user, secret, certificate = '' } = credentials;
    const found = secret === '' ? this.#ofCertificate(certificate) : this.#ofHash(hashToken(secret));
    if (found === undefined && this.#byName === undefined)
      return new EraftError('ERAFT_UNAVAILABLE', 'this node has not loaded its users yet. Retry shortly');
    return EraftError.is(found) || user === '' || user === found?.name ? found : undefined;
  };

  adopt(users: readonly StoredUser[]): void {
    const byName = new Map<string, Account>();
    this.#byHash.clear();
    for (const { name, tokens, rights } of users) {
      const before = this.#byName?.get(name);
      const isSame = before !== undefined && JSON.stringify(before.rights) === JSON.stringify(rights);
      const account = isSame ? before : { ...accountOf(name, rights, this.#clock), isInDoubt: this.#isInDoubt };
      byName.set(name, account);
      for (const token of tokens) this.#byHash.set(token.hash, { account, token: infoOf(token) });
    }
    this.#byName = byName;
    this.#ends = users
      .flatMap(({ tokens }) => tokens.flatMap(({ expiresAt }) => expiresAt ?? []))
      .sort((a, b) => b - a);
  }

  /** Records that all user changes made before `time`, on the node's clock, have been loaded. */
  confirm(at: number): void {
    this.#confirmedAt = Math.max(this.#confirmedAt, at);
  }

  /** Discards expiry times that have passed. Returns whether any token has expired since the last call. */
  takeExpired(): boolean {
    const before = this.#ends.length;
    while ((this.#ends.at(-1) ?? NEVER) <= this.#unixMs()) this.#ends.pop();
    return this.#ends.length < before;
  }

  #ofHash(hash: string): Identity | EraftError | undefined {
    if (hash === this.#rootHash) return AS_ROOT;
    const found = this.#byHash.get(hash);
    if (found === undefined) return undefined;
    const { account, token } = found;
    const holds = (): boolean => {
      const now = this.#byHash.get(hash);
      return now?.account === account && this.#unixMs() < (now.token.expiresAt ?? NEVER);
    };
    if (holds()) return { ...account, whoami: whoamiOf(account, token), holds };
    return new EraftError('ERAFT_UNAUTHENTICATED', `token ${token.id} of ${account.name} has expired`);
  }

  #ofCertificate(name: string): Identity | undefined {
    const account = this.#byName?.get(name);
    if (account?.rights.certificate !== true) return undefined;
    return { ...account, whoami: whoamiOf(account, null), holds: () => this.#byName?.get(name) === account };
  }
}

function whoamiOf({ name, rights }: Account, token: TokenInfo | null): Whoami {
  return { name, ...rights, authenticated: true, token };
}

function accountOf(name: string, rights: Rights, clock: Clock): Account {
  const { admin, monitor, limits } = rights;
  const write = rights.write.map(prefixToBytes);
  const fence = { write, read: [...write, ...rights.read.map(prefixToBytes)] };
  const may = (need: Need): boolean =>
    'keys' in need
      ? fence[need.right].some((prefix) => covers(prefix, need.keys))
      : monitor && need.right === 'observe';
  const allowance = Object.keys(limits).length > 0 ? new Allowance(name, limits, clock) : undefined;
  return { name, rights, may: admin ? 'everything' : may, fence, allowance, share: admin ? undefined : new Share() };
}

/** Returns whether every key of the range starts with `prefix`. */
function covers(prefix: Uint8Array, keys: KeyRange): boolean {
  if (keys instanceof OneKey) return begins(keys.first, prefix);
  const { first, end } = keys;
  if (end.length > 0 && equalBytes(first, end)) return true; // the range is empty
  const behind = prefixEnd(prefix);
  return begins(first, prefix) && (behind === undefined || (end.length > 0 && compareBytes(end, behind) <= 0));
}

function begins(key: Uint8Array, prefix: Uint8Array): boolean {
  for (let at = 0; at < prefix.length; at++) if (key[at] !== prefix[at]) return false;
  return true;
}
