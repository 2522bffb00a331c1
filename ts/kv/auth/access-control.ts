// Authentication and authorization. All listeners of a node delegate their access decisions to this module.
//
// A listener calls `AccessControl.authenticate` once per connection (once per request for HTTP), `Caller.authorize` for
// each request, and `Caller.close` at the end. The permissions that a request requires are computed only for restricted
// callers, so other callers do not pay for decoding keys.
//
// accounts.ts implements the policy of a node with access control, quota.ts enforces quotas, and audit.ts writes the
// audit log. The application that embeds the node and peer nodes are not checked here, because they already have all
// data. For peers, see ts/multiraft/membership/admission.ts.
import type { Bytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { EMPTY_RANGE, type KeyRange, singleKeyRange } from '../../base/key-range.js';
import { type AclScope, NO_RIGHTS, type Whoami } from '../../proto/users.js';
import type { NewEvent } from '../events/event.js';
import type { AuditAction, AuditActor, AuditLog } from './audit.js';
import { type FairShare, type Quota, QuotaError, type Slots, WORK_PER_REQUEST } from './quota.js';

/**
 * The protocol over which a caller connected. `peer` is a joining node on the peer port. `ipc` is another local process
 * that shares this node's data directory.
 */
export type Protocol = 'websocket' | 'http' | 'redis' | 'peer' | 'ipc';

export interface Credentials {
  /** The user name. Empty if the caller presents only a token. */
  readonly user: string;
  readonly secret: string;
  /** The common name of a verified client certificate. */
  readonly certificate?: string | undefined;
}

/** A range that contains exactly one key. This is the common case, so `end` is computed only on demand. */
export class SingleKeyRange implements KeyRange {
  readonly first: Uint8Array;

  constructor(key: Uint8Array) {
    this.first = key;
  }

  get end(): Uint8Array {
    return singleKeyRange(this.first).end;
  }
}

/** A permission that a request requires. */
export type Permission =
  /**
   * Watches require `read`. `write` also lets a write return the previous values of its keys. `isStale` marks a read
   * that a node serves from its local state, without the leader.
   */
  | {
      readonly right: 'read' | 'write';
      readonly keys: KeyRange;
      readonly isStale?: boolean;
      /** True if `keys` are the names of pub/sub channels. This affects only the error message. */
      readonly isChannel?: boolean;
      /** The value of a `redis` command, which must start with the caller's own ACL scope. */
      readonly redisRequest?: Uint8Array;
    }
  /**
   * `observe` covers status, metrics, and the lists of members and shards. `admin` covers cluster changes, backups and
   * unknown request types.
   */
  | { readonly right: 'observe' | 'admin' };

/** An authenticated identity. Every identity may open sessions and look up shards and leaders. */
export interface Identity {
  readonly name: string;
  /**
   * Returns whether the identity has a permission. `'everything'` grants all of them, which usually saves computing the
   * permissions that a request requires.
   */
  readonly permits: 'everything' | ((permission: Permission) => boolean);
  /** The key prefixes that the identity's scripts may access. Default: none. Ignored if `permits` is `'everything'`. */
  readonly aclScope?: AclScope;
  readonly quota?: Quota | undefined;
  /** The response to a `whoami` request: the user's name, rights and token. */
  readonly whoami?: Whoami;
  /** Returns whether the same credentials would still be accepted, with the same rights. Default: always true. */
  readonly isStillValid?: () => boolean;
  /**
   * Returns whether this node's copy of the user accounts is so old that it may lack a revocation. Default: always
   * false.
   */
  readonly mayBeOutdated?: () => boolean;
  /** Limits the identity's use of the node's shared resources. Default: no limit. */
  readonly fairShare?: FairShare | undefined;
}

/** Maps credentials to an identity. To reject them, it returns undefined or a more specific error. Must not throw. */
export type AccessPolicy = (
  protocol: Protocol,
  credentials: Credentials | undefined,
) => Identity | EraftError | undefined;

export interface ConnectionInfo {
  readonly protocol: Protocol;
  /** Provides the remote address, which is read only when a line is logged. */
  readonly socket: { readonly remote?: string };
  readonly credentials?: Credentials | undefined;
  /**
   * Called when the caller's token or rights are no longer valid. The listener must stop sending data to the caller.
   */
  readonly onRevoked?: () => void;
  /** The listener's authenticated connections, of which a user gets a fair share. */
  readonly slots?: Slots;
}

/** What another thread needs to identify the same caller. */
export type Login = Pick<ConnectionInfo, 'protocol' | 'socket' | 'credentials'>;

/** The user of a node without access control, where everyone is an administrator. */
export const ANONYMOUS_USER: Whoami = {
  name: 'anonymous',
  ...NO_RIGHTS,
  admin: true,
  authenticated: false,
  token: null,
};
export const UNRESTRICTED: Identity = { name: ANONYMOUS_USER.name, permits: 'everything', whoami: ANONYMOUS_USER };
export const ALLOW_ALL_POLICY: AccessPolicy = () => UNRESTRICTED;

export const OBSERVE: Permission = { right: 'observe' };
export const ADMIN: Permission = { right: 'admin' };
/**
 * Read permission for an empty range, required by scripts that declare no keys. Any caller with at least one readable
 * prefix has it.
 */
export const READ_EMPTY_RANGE: Permission = { right: 'read', keys: EMPTY_RANGE };

/** Returns the permission for one key. The result may share memory with `key`. */
export function keyPermission(right: 'read' | 'write', key: Bytes): Permission {
  return { right, keys: new SingleKeyRange(typeof key === 'string' ? Buffer.from(key) : key) };
}

/** Marks the read permissions as belonging to stale reads, which do not involve the leader. */
export function asStaleReads(permissions: readonly Permission[]): Permission[] {
  return permissions.map((permission) => (permission.right === 'read' ? { ...permission, isStale: true } : permission));
}

/** Returns whether the permission is for a stale read or a status request, which a node serves without a leader. */
function isServedLocally(permission: Permission): boolean {
  return 'keys' in permission ? permission.isStale === true : permission.right === 'observe';
}

export class AccessControl {
  readonly #policy: AccessPolicy;
  readonly #audit: AuditLog;
  /** The callers whose access can expire or be revoked. */
  readonly #revocableCallers = new Set<Caller>();

  constructor(policy: AccessPolicy, audit: AuditLog) {
    this.#policy = policy;
    this.#audit = audit;
  }

  /**
   * Authenticates a connection.
   *
   * @param previousCaller - The connection's current caller, if any. It is closed if authentication succeeds.
   * @returns The caller, or an error: ERAFT_UNAUTHENTICATED, ERAFT_OVERLOADED or ERAFT_UNAVAILABLE.
   */
  authenticate(connection: ConnectionInfo, previousCaller?: Caller): Caller | EraftError {
    const { protocol, credentials, socket } = connection;
    const identity = this.#policy(protocol, credentials) ?? unauthenticatedError(credentials);
    if (EraftError.is(identity)) {
      if (credentials !== undefined) this.#audit.logDenial({ protocol, remote: socket.remote }, identity);
      return identity;
    }
    // A connection that authenticates again as the same user is already counted in the quota.
    const quotaError =
      previousCaller?.name === identity.name ? undefined : checkConnectionLimits(identity, connection.slots);
    if (quotaError !== undefined) return quotaError;
    previousCaller?.close();
    return new Caller(identity, connection, this.#audit, this.#revocableCallers);
  }

  /** Returns true if there are credentials and they are valid. Unlike `authenticate`, it involves no quotas. */
  accepts({ protocol, credentials, socket }: Login): boolean {
    if (credentials === undefined) return false;
    const identity = this.#policy(protocol, credentials) ?? unauthenticatedError(credentials);
    if (EraftError.is(identity)) this.#audit.logDenial({ protocol, remote: socket.remote }, identity);
    return !EraftError.is(identity);
  }

  /**
   * Returns a caller that stands in for one on a listener thread. That thread applies the quota.
   *
   * @returns An error if the credentials are no longer valid.
   */
  callerForLogin(login: Login): Caller | EraftError {
    const identity = this.#policy(login.protocol, login.credentials) ?? unauthenticatedError(login.credentials);
    if (EraftError.is(identity)) return identity;
    return new Caller({ ...identity, quota: undefined }, login, this.#audit, this.#revocableCallers);
  }

  /** Returns an unrestricted caller for a peer that presented a node certificate on the peer port. */
  callerForNode(node: number): Caller {
    return new Caller(
      { name: `node ${node}`, permits: 'everything' },
      { protocol: 'peer', socket: {} },
      this.#audit,
      this.#revocableCallers,
    );
  }

  /** Closes the callers that are no longer valid. Called after users or tokens have changed. */
  revalidateCallers(): void {
    for (const caller of this.#revocableCallers) caller.revalidate();
  }
}

function checkConnectionLimits(identity: Identity, slots?: Slots): EraftError | undefined {
  const { name, quota, fairShare } = identity;
  if (slots !== undefined && fairShare !== undefined && !slots.admits(fairShare))
    return new QuotaError(
      `${name} has its share of the ${slots.capacity} connections of this listener; the others are reserved for other users`,
    );
  return quota?.checkLimit('connections', 1);
}

function unauthenticatedError(credentials: Credentials | undefined): EraftError {
  const description = credentials === undefined ? 'callers without credentials' : 'these credentials';
  return new EraftError('ERAFT_UNAUTHENTICATED', `this node does not accept ${description}`);
}

/** A key that is quoted in an error message is cut to this size. */
const ERROR_KEY_BYTES_MAX = 100;
const RIGHT_DESCRIPTIONS = {
  observe: 'see the state of the cluster',
  admin: 'administer the cluster',
} as const;

/** An authenticated connection. Authorizes its requests and charges them to the user's quota. */
export class Caller {
  readonly name: string;
  readonly #identity: Identity;
  readonly #connection: ConnectionInfo;
  readonly #audit: AuditLog;
  readonly #revocableCallers: Set<Caller>;
  #watchCount = 0;
  #isClosed = false;

  constructor(identity: Identity, connection: ConnectionInfo, audit: AuditLog, revocableCallers: Set<Caller>) {
    this.name = identity.name;
    this.#identity = identity;
    this.#connection = connection;
    this.#audit = audit;
    this.#revocableCallers = revocableCallers;
    this.#adjustConnectionCount(1);
    if (identity.isStillValid !== undefined) revocableCallers.add(this);
  }

  get whoami(): Whoami {
    return (
      this.#identity.whoami ?? {
        ...ANONYMOUS_USER,
        name: this.name,
        admin: this.isPermitted(ADMIN),
        authenticated: true,
      }
    );
  }

  get login(): Login {
    const { protocol, socket, credentials } = this.#connection;
    return { protocol, socket: { remote: socket.remote ?? '' }, credentials };
  }

  /** The key prefixes that the caller may access. Undefined if it may access every key. */
  get aclScope(): AclScope | undefined {
    return this.#identity.permits === 'everything' ? undefined : (this.#identity.aclScope ?? { read: [], write: [] });
  }

  get hasQuota(): boolean {
    return this.#identity.quota !== undefined;
  }

  get fairShare(): FairShare | undefined {
    return this.#identity.fairShare;
  }

  /** True once the connection has ended or its access has been revoked. */
  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** True while this node cannot confirm that the caller's rights are current. */
  get mayBeOutdated(): boolean {
    return this.#identity.mayBeOutdated?.() === true;
  }

  isPermitted(permission: Permission): boolean {
    return this.#identity.permits === 'everything' || this.#identity.permits(permission);
  }

  /**
   * Checks a request of size `bytes` against the caller's permissions and quota, and charges it to the quota.
   *
   * @returns Undefined if the request may be served. Otherwise ERAFT_FORBIDDEN, ERAFT_OVERLOADED,
   *   ERAFT_UNAUTHENTICATED, ERAFT_UNAVAILABLE, or the EraftError that `permissionsOf` threw.
   */
  authorize<R>(permissionsOf: (request: R) => readonly Permission[], request: R, bytes = 0): EraftError | undefined {
    if (this.#isClosed)
      return new EraftError('ERAFT_UNAUTHENTICATED', `the token or the rights of ${this.name} have changed`);
    if (this.needsNoChecks) return undefined;
    const { quota } = this.#identity;
    const { mayBeOutdated } = this;
    const quotaError = quota?.checkRates();
    if (quotaError !== undefined) return quotaError;
    let permissions: readonly Permission[] = [];
    try {
      permissions = permissionsOf(request);
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      return error;
    } finally {
      // Each permission, usually one per key, counts as one request.
      quota?.charge(Math.max(1, permissions.length), bytes);
    }
    if (mayBeOutdated && !permissions.every(isServedLocally))
      return new EraftError(
        'ERAFT_UNAVAILABLE',
        'this node cannot reach a leader to confirm that its user data is current. Retry, or use another node',
      );
    const missing = permissions.find((permission) => !this.isPermitted(permission));
    return missing === undefined ? undefined : this.#deny(missing);
  }

  /** Writes the denial to the audit log, and returns the error for the client. */
  #deny(missing: Permission): EraftError {
    const noun = 'keys' in missing && missing.isChannel ? 'channel' : 'key';
    const action = 'keys' in missing ? `${missing.right} these ${noun}s` : RIGHT_DESCRIPTIONS[missing.right];
    const forbiddenError = new EraftError('ERAFT_FORBIDDEN', `${this.name} may not ${action}`);
    this.#audit.logDenial(this.#actor, forbiddenError); // keys must not be logged, so the key is added only below
    if (!('keys' in missing && missing.keys instanceof SingleKeyRange)) return forbiddenError;
    const key = JSON.stringify(Buffer.from(missing.keys.first.subarray(0, ERROR_KEY_BYTES_MAX)).toString());
    return new EraftError('ERAFT_FORBIDDEN', `${this.name} may not ${missing.right} the ${noun} ${key}`);
  }

  /** True if `authorize` accepts every request of an open caller now, and charges nothing. */
  get needsNoChecks(): boolean {
    const { permits, quota } = this.#identity;
    return permits === 'everything' && quota === undefined && !this.mayBeOutdated;
  }

  /** Charges bytes that the node sends for the caller, such as a response, to the caller's quota. */
  recordBytesSent(bytes: number): void {
    this.#identity.quota?.charge(/* requests */ 0, bytes);
  }

  /**
   * Charges the work that a request has caused (see `WORK_PER_REQUEST`). It is known only afterwards, so it delays or
   * rejects later requests.
   */
  chargeWork(work: number): void {
    if (work < WORK_PER_REQUEST) return;
    this.chargeWorkToQuota(work);
    this.#identity.fairShare?.chargeWork(work);
  }

  /**
   * Like `chargeWork`, for listeners that do not wait for `FairShare.workDelayMs`. Their work would make that delay
   * grow without bound.
   */
  chargeWorkToQuota(work: number): void {
    this.#identity.quota?.charge(Math.floor(work / WORK_PER_REQUEST), /* bytes */ 0);
  }

  /** Returns ERAFT_OVERLOADED if `additional` more watches would exceed the caller's quota. */
  checkWatchLimit(additional: number): EraftError | undefined {
    return this.#identity.quota?.checkLimit('watches', additional);
  }

  /** Sets the number of watches that this caller has open. */
  setWatchCount(watches: number): void {
    if (this.#isClosed) return;
    this.#identity.quota?.adjustCount('watches', watches - this.#watchCount);
    this.#watchCount = watches;
  }

  /**
   * Starts auditing an administrative action. Returns a function to call once with the outcome: `ok`, an error code, or
   * `unknown`.
   */
  beginAudit(action: AuditAction): (outcome: string) => void {
    const actor = this.#actor;
    return (outcome) => this.#audit.logAction(actor, action, outcome);
  }

  /** Adds an event to the cluster's event log, with the caller's name and address. */
  recordEvent(event: NewEvent): void {
    this.#audit.recordEvent(this.#actor, event);
  }

  /** If the caller's credentials are no longer valid, closes the caller and calls the connection's `onRevoked`. */
  revalidate(): void {
    if (this.#identity.isStillValid?.() !== false) return;
    this.close();
    this.#connection.onRevoked?.();
  }

  /** Releases the caller's connection and watches from its quota. Idempotent. */
  close(): void {
    if (this.#isClosed) return;
    this.setWatchCount(0);
    this.#isClosed = true;
    this.#adjustConnectionCount(-1);
    this.#revocableCallers.delete(this);
  }

  #adjustConnectionCount(delta: number): void {
    this.#identity.quota?.adjustCount('connections', delta);
    this.#connection.slots?.adjust(delta, this.#identity.fairShare);
  }

  get #actor(): AuditActor {
    const { protocol, socket } = this.#connection;
    return { user: this.name, tokenId: this.whoami.token?.id, protocol, remote: socket.remote };
  }
}
