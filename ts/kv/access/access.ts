// Authentication and authorization. All listeners of a node delegate their access decisions to this module.
//
// A listener calls `AccessControl.authenticate` once per connection (once per request for HTTP), `Caller.authorize` for
// each request, and `Caller.close` at the end. The permissions that a request requires are computed only for restricted
// callers, so other callers do not pay for decoding keys.
//
// accounts.ts implements the policy of a node with access control, allowance.ts enforces quotas, and audit.ts writes
// the audit log. The embedding process and peer nodes are not checked here, because they already have all data. For
// peers, see ts/host/members/admission.ts.
import type { Bytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { NO_RIGHTS, type Whoami } from '../../proto/users.js';
import type { Allowance, Share } from './allowance.js';
import type { Act, Audit, Who } from './audit.js';

/**
 * The protocol over which a caller connected. `peer` is a joining node on the peer port. `shared` is the IPC socket of
 * a shared directory.
 */
export type Door = 'websocket' | 'http' | 'redis' | 'peer' | 'shared';

export interface Credentials {
  /** The user name. Empty if the caller presents only a token. */
  readonly user: string;
  readonly secret: string;
  /** The common name of a verified client certificate. */
  readonly certificate?: string | undefined;
}

/** The half-open key range [`first`, `end`). An empty bound leaves that side unbounded. */
export interface KeyRange {
  readonly first: Uint8Array;
  readonly end: Uint8Array;
}

/** A range that contains exactly one key. This is the common case, so `end` is computed only on demand. */
export class OneKey implements KeyRange {
  readonly first: Uint8Array;

  constructor(key: Uint8Array) {
    this.first = key;
  }

  get end(): Uint8Array {
    return Buffer.concat([this.first], this.first.length + 1);
  }
}

/** A permission that a request requires. */
export type Need =
  /** Watches require `read`. A permitted write may return the existing values of its keys. */
  | { readonly right: 'read' | 'write'; readonly keys: KeyRange; readonly isStale?: boolean }
  /**
   * `observe` covers status, metrics, and the lists of members and shards. `admin` covers cluster changes, backups and
   * unknown request types.
   */
  | { readonly right: 'observe' | 'admin' };

/**
 * The key prefixes that a caller may access. Used for scripts, whose keys are known only when the state machine runs
 * them.
 */
export type Fence = Readonly<Record<'read' | 'write', readonly Buffer[]>>;

/** An authenticated identity. Every identity may open sessions and look up shards and leaders. */
export interface Identity {
  readonly name: string;
  readonly may: 'everything' | ((need: Need) => boolean);
  /** Default: no keys, unless the identity is permitted everything. */
  readonly fence?: Fence;
  readonly allowance?: Allowance | undefined;
  readonly whoami?: Whoami;
  /** Returns whether the same credentials would still be accepted, with the same rights. Default: always true. */
  readonly holds?: () => boolean;
  /** Returns whether this node's user data is old enough to have missed a revocation. Default: always false. */
  readonly isInDoubt?: () => boolean;
  /** Limits the identity's use of the node's shared resources. Default: no limit. */
  readonly share?: Share | undefined;
}

/** Maps credentials to an identity. To reject them, it returns undefined or a more specific error. Must not throw. */
export type AccessPolicy = (door: Door, credentials: Credentials | undefined) => Identity | EraftError | undefined;

export interface Visitor {
  readonly door: Door;
  /** Provides the remote address, which is read only when a line is logged. */
  readonly from: { readonly remote?: string };
  readonly credentials?: Credentials | undefined;
  /**
   * Called when the caller's token or rights are no longer valid. The listener must stop sending data to the caller.
   */
  readonly dismiss?: () => void;
}

export const ANYBODY: Whoami = { name: 'anybody', ...NO_RIGHTS, admin: true, authenticated: false, token: null };
export const UNRESTRICTED: Identity = { name: ANYBODY.name, may: 'everything', whoami: ANYBODY };
export const OPEN_TO_ALL: AccessPolicy = () => UNRESTRICTED;

export const OBSERVE: Need = { right: 'observe' };
export const ADMIN: Need = { right: 'admin' };
export const ALL_KEYS: KeyRange = { first: new Uint8Array(0), end: new Uint8Array(0) };
/** Read permission for an empty range. Any caller with at least one readable prefix has it. */
export const SOME_KEYS: Need = { right: 'read', keys: { first: new Uint8Array(1), end: new Uint8Array(1) } };

/** Returns the permission for one key. The result may share memory with `key`. */
export function needOfKey(right: 'read' | 'write', key: Bytes): Need {
  return { right, keys: new OneKey(typeof key === 'string' ? Buffer.from(key) : key) };
}

/** Marks the read permissions as belonging to stale reads, which do not involve the leader. */
export function asStale(needs: readonly Need[]): Need[] {
  return needs.map((need) => (need.right === 'read' ? { ...need, isStale: true } : need));
}

function isLocal(need: Need): boolean {
  return 'keys' in need ? need.isStale === true : need.right === 'observe';
}

export class Access {
  readonly #policy: AccessPolicy;
  readonly #audit: Audit;
  /** The callers whose access can expire or be revoked. */
  readonly #present = new Set<Caller>();

  constructor(policy: AccessPolicy, audit: Audit) {
    this.#policy = policy;
    this.#audit = audit;
  }

  /**
   * Authenticates a connection.
   *
   * @param previousCaller - The connection's current caller, if any. It is closed if authentication succeeds.
   * @returns The caller, or an error: ERAFT_UNAUTHENTICATED, ERAFT_OVERLOADED or ERAFT_UNAVAILABLE.
   */
  identify(visitor: Visitor, before?: Caller): Caller | EraftError {
    const { door, credentials, from } = visitor;
    const identity = this.#policy(door, credentials) ?? unknown(credentials);
    if (EraftError.is(identity)) {
      if (credentials !== undefined) this.#audit.refused({ door, remote: from.remote }, identity);
      return identity;
    }
    const refusal = before?.name === identity.name ? undefined : identity.allowance?.refusalOf('connections', 1);
    if (refusal !== undefined) return refusal;
    before?.leave();
    return new Caller(identity, visitor, this.#audit, this.#present);
  }

  /** Returns an unrestricted caller for a peer that presented a node certificate on the peer port. */
  ofNode(node: number): Caller {
    return new Caller(
      { name: `node ${node}`, may: 'everything' },
      { door: 'peer', from: {} },
      this.#audit,
      this.#present,
    );
  }

  /** Closes the callers that are no longer valid. Called after users or tokens have changed. */
  review(): void {
    for (const caller of this.#present) caller.review();
  }
}

function unknown(credentials: Credentials | undefined): EraftError {
  const what = credentials === undefined ? 'callers without credentials' : 'these credentials';
  return new EraftError('ERAFT_UNAUTHENTICATED', `this node does not accept ${what}`);
}

const KEY_BYTES_SHOWN = 100;
const DEEDS = {
  read: 'read these keys',
  write: 'write these keys',
  observe: 'see the state of the cluster',
  admin: 'administer the cluster',
} as const;

/** An authenticated connection. Authorizes its requests and charges them to the user's quota. */
export class Caller {
  readonly name: string;
  readonly #identity: Identity;
  readonly #visitor: Visitor;
  readonly #audit: Audit;
  readonly #present: Set<Caller>;
  #watches = 0;
  #hasLeft = false;

  constructor(identity: Identity, visitor: Visitor, audit: Audit, present: Set<Caller>) {
    this.name = identity.name;
    this.#identity = identity;
    this.#visitor = visitor;
    this.#audit = audit;
    this.#present = present;
    identity.allowance?.hold('connections', 1);
    if (identity.holds !== undefined) present.add(this);
  }

  get whoami(): Whoami {
    return this.#identity.whoami ?? { ...ANYBODY, name: this.name, admin: this.may(ADMIN), authenticated: true };
  }

  /** The key prefixes that the caller may access. Undefined if it may access every key. */
  get fence(): Fence | undefined {
    return this.#identity.may === 'everything' ? undefined : (this.#identity.fence ?? { read: [], write: [] });
  }

  get share(): Share | undefined {
    return this.#identity.share;
  }

  get hasLeft(): boolean {
    return this.#hasLeft;
  }

  may(need: Need): boolean {
    return this.#identity.may === 'everything' || this.#identity.may(need);
  }

  /**
   * Checks a request against the caller's permissions and quota, and charges it to the quota.
   *
   * @returns Undefined if the request may be served. Otherwise ERAFT_FORBIDDEN, ERAFT_OVERLOADED,
   *   ERAFT_UNAUTHENTICATED, ERAFT_UNAVAILABLE, or the EraftError that `permissionsOf` threw.
   */
  refusal<R>(needsOf: (request: R) => readonly Need[], request: R, bytes = 0): EraftError | undefined {
    if (this.#hasLeft)
      return new EraftError('ERAFT_UNAUTHENTICATED', `the token or the rights of ${this.name} have changed`);
    const { may, allowance } = this.#identity;
    const isInDoubt = this.#identity.isInDoubt?.() === true;
    if (may === 'everything' && allowance === undefined && !isInDoubt) return undefined;
    const tooMuch = allowance?.refusal();
    if (tooMuch !== undefined) return tooMuch;
    let needs: readonly Need[] = [];
    try {
      needs = needsOf(request);
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      return error;
    } finally {
      allowance?.spend(Math.max(1, needs.length), bytes);
    }
    if (isInDoubt && !needs.every(isLocal))
      return new EraftError(
        'ERAFT_UNAVAILABLE',
        'this node cannot reach a leader to confirm that its user data is current. Retry, or use another node',
      );
    const lacking = needs.find((need) => !this.may(need));
    if (lacking === undefined) return undefined;
    const refusal = new EraftError('ERAFT_FORBIDDEN', `${this.name} may not ${DEEDS[lacking.right]}`);
    this.#audit.refused(this.#who, refusal); // logged before the key is added, to keep keys out of the log
    if (!('keys' in lacking && lacking.keys instanceof OneKey)) return refusal;
    const key = JSON.stringify(Buffer.from(lacking.keys.first.subarray(0, KEY_BYTES_SHOWN)).toString());
    const beside = needs.length > 1 ? ', so the whole batch was rejected' : '';
    return new EraftError('ERAFT_FORBIDDEN', `${this.name} may not ${lacking.right} the key ${key}${beside}`);
  }

  /** Charges response bytes to the caller's quota. */
  sent(bytes: number): void {
    this.#identity.allowance?.spend(0, bytes);
  }

  /** Returns ERAFT_OVERLOADED if `additional` more watches would exceed the caller's quota. */
  refusalOfWatches(more: number): EraftError | undefined {
    return this.#identity.allowance?.refusalOf('watches', more);
  }

  /** Sets the number of watches that this caller has open. */
  countWatches(watches: number): void {
    if (this.#hasLeft) return;
    this.#identity.allowance?.hold('watches', watches - this.#watches);
    this.#watches = watches;
  }

  /**
   * Starts auditing an administrative action. Returns a function to call once with the outcome: `ok`, an error code, or
   * `unknown`.
   */
  acts(act: Act): (outcome: string) => void {
    const who = this.#who;
    return (outcome) => this.#audit.acted(who, act, outcome);
  }

  review(): void {
    if (this.#identity.holds?.() !== false) return;
    this.leave();
    this.#visitor.dismiss?.();
  }

  /** Releases the caller's connection and watches from its quota. Idempotent. */
  leave(): void {
    if (this.#hasLeft) return;
    this.countWatches(0);
    this.#hasLeft = true;
    this.#identity.allowance?.hold('connections', -1);
    this.#present.delete(this);
  }

  get #who(): Who {
    const { door, from } = this.#visitor;
    return { user: this.name, tokenId: this.whoami.token?.id, door, remote: from.remote };
  }
}
