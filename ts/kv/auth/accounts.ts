// The access policy of a node with access control, based on an in-memory copy of the replicated user table.
// user-refresher.ts keeps the copy up to date, and regularly confirms it with a linearizable read.
//
// SAFETY: access control never fails open.
// Claim:   over the network, a node with the `auth` option accepts only its root token, or the token or certificate of
//          a user.
// Why:     `auth` is an option of the node, not part of the replicated data. A user table that is not loaded yet,
//          unreadable, or missing from a backup is treated as empty.
// Assumes: a process that can reach the IPC socket, which needs no credentials, can also read the data directory.
// Limits:  a partitioned node may miss a revocation, which then does not report success (see user-refresher.ts). With
//          `maxAgeMs`, users are allowed only stale reads and status requests unless a quorum has confirmed the table
//          within `maxAgeMs`.
// Tested:  test/integration/auth
import { equalBytes } from '../../base/bytes.js';
import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { invariant } from '../../base/invariant.js';
import { covers, hasKeys, type KeyRange, prefixRange } from '../../base/key-range.js';
import { encodeLists } from '../../proto/byte-lists.js';
import { aclScopeOf, hashToken, type Rights, type TokenInfo, type Whoami } from '../../proto/users.js';
import {
  type AccessPolicy,
  ANONYMOUS_USER,
  type Identity,
  type Permission,
  SingleKeyRange,
  UNRESTRICTED,
} from './access-control.js';
import { FairShare, Quota, type UserUsage, userUsage } from './quota.js';
import { ROOT, type StoredUser, toTokenInfo } from './user-table.js';

/** A user's identity. The object is replaced when the user's rights change. */
interface Account extends Identity {
  readonly rights: Rights;
  readonly usage: UserUsage;
}

/** What a listener thread needs to make the same decisions as the Raft thread, and to charge the same quotas. */
export interface AccountsCopy {
  readonly rootHash: string | undefined;
  readonly maxAgeMs: number | undefined;
  /** Undefined until the user table has been loaded. */
  readonly users: readonly SharedUser[] | undefined;
}

type SharedUser = StoredUser & { readonly usageMemory?: SharedArrayBuffer };

export const ENABLE_CERTIFICATES_ADVICE = 'Restart every node with --tls-client-certs optional (tls.clientCerts)';

const NEVER = Number.POSITIVE_INFINITY;
const ROOT_IDENTITY: Identity = {
  name: ROOT,
  permits: 'everything',
  whoami: { ...ANONYMOUS_USER, name: ROOT, authenticated: true },
};

export class Accounts {
  /** True if any user may authenticate with a certificate. */
  hasCertificateUsers = false;
  /** See `markConfirmed`. */
  confirmedAt = Number.NEGATIVE_INFINITY;
  #users: readonly SharedUser[] | undefined;
  /** The hash of the root token, which is set in the node's options and grants all rights. */
  #rootHash: string | undefined;
  readonly #clock: Clock;
  /** The time on which the nodes agree, by which tokens expire. */
  readonly #unixMs: () => number;
  readonly #costBudget: () => number;
  /** The accounts by user name. Undefined until the user table has been loaded. */
  #byName: ReadonlyMap<string, Account> | undefined;
  /** Keyed by token hash, so that lookup timing reveals nothing about a token. */
  readonly #byHash = new Map<string, { readonly account: Account; readonly token: TokenInfo }>();
  /** The earliest expiry time of the tokens that were found valid since `pollTokenExpiry` last returned true. */
  #nextExpiry = NEVER;
  /** How long a quorum's confirmation of the user table is trusted. Undefined if the table needs none. */
  readonly #maxAgeMs: number | undefined;
  readonly #mayBeOutdated = (): boolean =>
    this.#maxAgeMs !== undefined && this.#clock.now() - this.confirmedAt > this.#maxAgeMs;

  constructor(
    rootToken: string | undefined,
    clock: Clock,
    unixMs: () => number,
    costBudget: () => number,
    maxAgeMs?: number,
  ) {
    this.#costBudget = costBudget;
    this.#maxAgeMs = maxAgeMs;
    this.#rootHash = rootToken === undefined ? undefined : hashToken(rootToken);
    this.#clock = clock;
    this.#unixMs = unixMs;
  }

  /** True if the user table is loaded, and recent enough to serve users. */
  get isUsable(): boolean {
    return this.#byName !== undefined && !this.#mayBeOutdated();
  }

  get hasAdministrator(): boolean {
    return this.#rootHash !== undefined || [...(this.#byName?.values() ?? [])].some(({ rights }) => rights.admin);
  }

  /** Maps credentials to an identity. Rejects them by returning undefined or a more specific error. */
  readonly policy: AccessPolicy = (protocol, credentials) => {
    if (protocol === 'ipc') return UNRESTRICTED;
    if (credentials === undefined) return undefined;
    const { user, secret, certificate = '' } = credentials;
    const identity =
      secret === '' ? this.#identityForCertificate(certificate) : this.#identityForTokenHash(hashToken(secret));
    if (identity === undefined && this.#byName === undefined)
      return new EraftError('ERAFT_UNAVAILABLE', 'this node has not loaded its users yet. Retry shortly');
    invariant(this.#byName !== undefined || this.#byHash.size === 0, 'no user is accepted before the table is loaded');
    // The user name is optional. If it is given, it must be that of the token's or certificate's owner.
    return EraftError.is(identity) || user === '' || user === identity?.name ? identity : undefined;
  };

  /**
   * Returns `policy` with a more helpful error for a client without credentials: if some users authenticate by
   * certificate but this node asks for none, the error says how to enable certificates.
   */
  policyWith(acceptsCertificates: () => boolean): AccessPolicy {
    return (protocol, credentials) => {
      const identity = this.policy(protocol, credentials);
      if (identity !== undefined || credentials !== undefined || protocol === 'peer') return identity;
      if (!this.hasCertificateUsers || acceptsCertificates()) return undefined;
      const problem = 'the request has no token, and this node does not accept client certificates';
      return new EraftError('ERAFT_UNAUTHENTICATED', `${problem}. ${ENABLE_CERTIFICATES_ADVICE}, or send a token`);
    };
  }

  get copy(): AccountsCopy {
    return { rootHash: this.#rootHash, maxAgeMs: this.#maxAgeMs, users: this.#users };
  }

  /**
   * Adopts the Raft thread's accounts on a listener thread. No copy may be skipped or reordered: an account gets new
   * usage counters when its rights change, and both threads must switch to them.
   */
  load({ rootHash, users }: AccountsCopy): void {
    this.#rootHash = rootHash;
    if (users !== undefined) this.setUsers(users);
  }

  setRootToken(token: string): void {
    this.#rootHash = hashToken(token);
  }

  setUsers(users: readonly SharedUser[]): void {
    const byName = new Map<string, Account>();
    this.#byHash.clear();
    for (const { name, tokens, rights, usageMemory } of users) {
      const previous = this.#byName?.get(name);
      const hasSameRights = previous !== undefined && JSON.stringify(previous.rights) === JSON.stringify(rights);
      const account = hasSameRights
        ? previous
        : {
            ...createAccount(name, rights, userUsage(usageMemory), this.#clock, this.#costBudget),
            mayBeOutdated: this.#mayBeOutdated,
          };
      byName.set(name, account);
      for (const token of tokens) this.#byHash.set(token.hash, { account, token: toTokenInfo(token) });
    }
    this.#byName = byName;
    this.#users = users.map((user) => ({ ...user, usageMemory: (byName.get(user.name) as Account).usage.memory }));
    this.hasCertificateUsers = users.some(({ rights }) => rights.certificate);
  }

  /** Records that the in-memory table includes all changes made before `time`, a reading of `#clock`. */
  markConfirmed(time: number): void {
    this.confirmedAt = Math.max(this.confirmedAt, time);
  }

  /**
   * Returns true if a token that may be in use has expired. All callers must then be revalidated, which also finds the
   * next expiry time. The Unix time can go back, so a token may be accepted again, and expire a second time.
   */
  pollTokenExpiry(): boolean {
    if (this.#unixMs() < this.#nextExpiry) return false;
    this.#nextExpiry = NEVER;
    return true;
  }

  #identityForTokenHash(hash: string): Identity | EraftError | undefined {
    if (hash === this.#rootHash) return { ...ROOT_IDENTITY, isStillValid: () => hash === this.#rootHash };
    const found = this.#byHash.get(hash);
    if (found === undefined) return undefined;
    const { account, token } = found;
    const isStillValid = (): boolean => {
      const current = this.#byHash.get(hash);
      if (current?.account !== account) return false;
      const expiresAt = current.token.expiresAt ?? NEVER;
      if (this.#unixMs() >= expiresAt) return false;
      this.#nextExpiry = Math.min(this.#nextExpiry, expiresAt);
      return true;
    };
    if (isStillValid()) return { ...account, whoami: whoamiOf(account, token), isStillValid };
    return new EraftError('ERAFT_UNAUTHENTICATED', `token ${token.id} of ${account.name} has expired`);
  }

  #identityForCertificate(name: string): Identity | undefined {
    const account = this.#byName?.get(name);
    // The `certificate` right allows a user to authenticate with a client certificate that has the user's name.
    if (account?.rights.certificate !== true) return undefined;
    return { ...account, whoami: whoamiOf(account, null), isStillValid: () => this.#byName?.get(name) === account };
  }
}

function whoamiOf({ name, rights }: Account, token: TokenInfo | null): Whoami {
  return { name, ...rights, authenticated: true, token };
}

function createAccount(
  name: string,
  rights: Rights,
  usage: UserUsage,
  clock: Clock,
  costBudget: () => number,
): Account {
  const { admin, monitor, limits } = rights;
  const aclScope = aclScopeOf(rights);
  const encodedScope = encodeLists([aclScope.read, aclScope.write]);
  // A Redis request starts with the ACL scope that it runs under, which must be the caller's own.
  const hasOwnScope = (request: Uint8Array | undefined): boolean =>
    request === undefined || encodedScope.equals(request.subarray(0, encodedScope.length));
  // A permission without keys is `observe` (status and metrics), which the `monitor` right grants, or `admin`.
  const permits = (permission: Permission): boolean =>
    'keys' in permission
      ? aclScope[permission.right].some((prefix) => prefixCovers(prefix, permission.keys)) &&
        hasOwnScope(permission.redisRequest)
      : monitor && permission.right === 'observe';
  const quota = Object.keys(limits).length > 0 ? new Quota(name, limits, clock, usage) : undefined;
  return {
    name,
    rights,
    usage,
    permits: admin ? 'everything' : permits,
    aclScope,
    quota,
    fairShare: admin ? undefined : new FairShare(clock, costBudget, usage),
  };
}

/** Returns whether every key of the range starts with `prefix`. */
function prefixCovers(prefix: Uint8Array, keys: KeyRange): boolean {
  if (keys instanceof SingleKeyRange) return startsWith(keys.first, prefix);
  // A range whose bounds are equal contains no key, so any prefix covers it (see `READ_EMPTY_RANGE`).
  const hasEqualBounds = !hasKeys(keys) && equalBytes(keys.first, keys.end);
  return hasEqualBounds || (startsWith(keys.first, prefix) && covers(prefixRange(prefix), keys));
}

function startsWith(key: Uint8Array, prefix: Uint8Array): boolean {
  for (let i = 0; i < prefix.length; i++) if (key[i] !== prefix[i]) return false;
  return true;
}
