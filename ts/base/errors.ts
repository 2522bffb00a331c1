// All error codes that eraft reports to users. A test checks docs/reference/errors.md against this table.

/**
 * The write outcome that an error code implies. With `varies`, each error carries its own outcome. With `none`, the
 * code does not concern a write.
 */
type OutcomeKind = 'not-applied' | 'unknown' | 'varies' | 'none';

interface ErrorSpec {
  /** The number that represents the code in the wire protocol. Numbers are never reused. */
  readonly wire: number;
  /** Whether a retry is safe. Never true if the outcome of a write may be unknown. */
  readonly retryable: boolean;
  readonly outcome: OutcomeKind;
}

/**
 * The properties of every error code. See docs/reference/errors.md for causes and remedies.
 *
 * - `wire`: the code's number in the wire protocol.
 * - `retryable`: whether it is safe to repeat the call.
 * - `outcome`: `'not-applied'` if a failed write had no effect, `'unknown'` if it may have been applied, `'varies'` if
 *   that depends on the individual error, and `'none'` if the code does not concern a write.
 *
 * @example
 * ERRORS.ERAFT_TIMEOUT.outcome; // 'unknown'
 */
export const ERRORS = {
  // ---- Routing, availability and timing

  /** The request needs the leader, and reached another node. */
  ERAFT_NOT_LEADER: { wire: 1, retryable: true, outcome: 'not-applied' },
  /** No leader or no connection. */
  ERAFT_UNAVAILABLE: { wire: 2, retryable: true, outcome: 'not-applied' },
  /** The node is too busy, and rejected the request without working on it. */
  ERAFT_OVERLOADED: { wire: 3, retryable: true, outcome: 'not-applied' },
  /** A full disk prevents writes. */
  ERAFT_DISK_FULL: { wire: 4, retryable: true, outcome: 'not-applied' },
  /** A sent write got no response in time. */
  ERAFT_TIMEOUT: { wire: 5, retryable: false, outcome: 'unknown' },
  /** A read got no response in time. */
  ERAFT_READ_TIMEOUT: { wire: 6, retryable: true, outcome: 'none' },
  /** The leader was lost with the write in its log. */
  ERAFT_OUTCOME_UNKNOWN: { wire: 7, retryable: false, outcome: 'unknown' },
  /** The server has forgotten the client session that deduplicates retries. Read the keys before writing again. */
  ERAFT_SESSION_EXPIRED: { wire: 8, retryable: false, outcome: 'unknown' },
  /** An earlier batch of writes from the same client session has not arrived. */
  ERAFT_SEQUENCE_GAP: { wire: 9, retryable: true, outcome: 'not-applied' },
  /** The point-in-time view from which a scan reads its pages was released. */
  ERAFT_SNAPSHOT_LOST: { wire: 10, retryable: true, outcome: 'none' },
  /** The caller's AbortSignal fired. */
  ERAFT_ABORTED: { wire: 11, retryable: false, outcome: 'varies' },
  /** The store or client was closed. */
  ERAFT_CLOSED: { wire: 12, retryable: false, outcome: 'varies' },
  /** The request was sent to a shard that no longer has its keys; retried internally. */
  ERAFT_WRONG_SHARD: { wire: 13, retryable: true, outcome: 'not-applied' },
  /** A watch cannot resume, because the changes after its cursor are no longer retained. */
  ERAFT_HISTORY_LOST: { wire: 14, retryable: false, outcome: 'none' },
  /** The lock was not acquired in time. */
  ERAFT_LOCK_TAKEN: { wire: 15, retryable: true, outcome: 'not-applied' },
  /** A held lock was lost. This is the abort reason of the `Lock.lost` signal. */
  ERAFT_LOCK_LOST: { wire: 16, retryable: false, outcome: 'none' },
  /** A cross-shard transaction has locked the key; retried internally. */
  ERAFT_KEY_LOCKED: { wire: 19, retryable: true, outcome: 'not-applied' },

  // ---- Invalid requests

  /** The key is empty. */
  ERAFT_KEY_EMPTY: { wire: 20, retryable: false, outcome: 'not-applied' },
  /** The key exceeds `LIMITS.keyBytesMax`. */
  ERAFT_KEY_TOO_LARGE: { wire: 21, retryable: false, outcome: 'not-applied' },
  /** The value exceeds `LIMITS.valueBytesMax`. */
  ERAFT_VALUE_TOO_LARGE: { wire: 22, retryable: false, outcome: 'not-applied' },
  /** A batch or transaction exceeds a size limit. */
  ERAFT_BATCH_TOO_LARGE: { wire: 23, retryable: false, outcome: 'not-applied' },
  /** A message exceeds the maximum frame size. */
  ERAFT_FRAME_TOO_LARGE: { wire: 24, retryable: false, outcome: 'not-applied' },
  /** A malformed request. */
  ERAFT_BAD_REQUEST: { wire: 25, retryable: false, outcome: 'not-applied' },
  /** Increment of a non-integer. */
  ERAFT_NOT_A_NUMBER: { wire: 26, retryable: false, outcome: 'not-applied' },
  /** A result would exceed a limit. */
  ERAFT_OUT_OF_RANGE: { wire: 27, retryable: false, outcome: 'not-applied' },
  /** No common protocol version or feature level. */
  ERAFT_VERSION: { wire: 28, retryable: false, outcome: 'not-applied' },
  /** The remote node belongs to another cluster. */
  ERAFT_WRONG_CLUSTER: { wire: 29, retryable: false, outcome: 'not-applied' },
  /** An administrative change would reduce fault tolerance, and `force` was not set. */
  ERAFT_NEEDS_FORCE: { wire: 73, retryable: false, outcome: 'not-applied' },

  // ---- Authentication and authorization

  /** The credentials are missing or invalid. */
  ERAFT_UNAUTHENTICATED: { wire: 35, retryable: false, outcome: 'not-applied' },
  /** The user lacks the required permission. */
  ERAFT_FORBIDDEN: { wire: 36, retryable: false, outcome: 'not-applied' },
  /** Access was revoked, but some nodes have not confirmed it and may still grant it. */
  ERAFT_UNCONFIRMED: { wire: 37, retryable: false, outcome: 'none' },
  /** A bad certificate, or TLS on only one side. */
  ERAFT_TLS: { wire: 60, retryable: false, outcome: 'not-applied' },

  // ---- The node and its environment

  /** An option or the installation is invalid. */
  ERAFT_CONFIG: { wire: 40, retryable: false, outcome: 'none' },
  /** The data directory is already in use. */
  ERAFT_DATA_LOCKED: { wire: 41, retryable: false, outcome: 'none' },
  /** The data directory belongs to another cluster or node. */
  ERAFT_DATA_MISMATCH: { wire: 42, retryable: false, outcome: 'none' },
  /** Stored data is corrupt. */
  ERAFT_DATA_DAMAGED: { wire: 43, retryable: false, outcome: 'none' },
  /** Written by a newer version of eraft. */
  ERAFT_DATA_VERSION: { wire: 44, retryable: false, outcome: 'none' },
  /** An expected store does not exist. */
  ERAFT_DATA_MISSING: { wire: 51, retryable: false, outcome: 'none' },
  /** A permission, path or device error. */
  ERAFT_IO: { wire: 45, retryable: false, outcome: 'none' },
  /** The address to listen on is already in use. */
  ERAFT_PORT_IN_USE: { wire: 46, retryable: false, outcome: 'none' },
  /** A node has an empty data directory, but the cluster already knows its node id. */
  ERAFT_IDENTITY_MISMATCH: { wire: 47, retryable: false, outcome: 'none' },
  /** Two processes use the same node id. */
  ERAFT_DUPLICATE_NODE: { wire: 49, retryable: false, outcome: 'none' },
  /** The node has failed and serves no requests. */
  ERAFT_FAILED: { wire: 48, retryable: false, outcome: 'varies' },
  /** A committed entry cannot be applied, even after a restart. */
  ERAFT_CANNOT_APPLY: { wire: 50, retryable: false, outcome: 'none' },
} as const satisfies Record<string, ErrorSpec>;

/** The value of {@link EraftError.code}: one of the keys of {@link ERRORS}. */
export type ErrorCode = keyof typeof ERRORS;

export function isErrorCode(text: unknown): text is ErrorCode {
  return typeof text === 'string' && Object.hasOwn(ERRORS, text);
}

/** The outcome of a failed write: `'not-applied'` if it had no effect, or `'unknown'` if it may have been applied. */
export type Outcome = 'not-applied' | 'unknown';

/** Optional details for the {@link EraftError} constructor. */
export interface ErrorDetails {
  /** The underlying error. */
  readonly cause?: unknown;
  /** The outcome of the write. Required for codes whose outcome is `'varies'`, and ignored for all others. */
  readonly outcome?: Outcome | undefined;
  /** The current leader, if it is known. */
  readonly leader?: { readonly id: number; readonly address: string } | undefined;
  /** The shard whose keys a cross-shard transaction could not lock. */
  readonly shard?: number | undefined;
  /** The number of keys that a `deleteRange` is known to have deleted before it failed. */
  readonly deletedCount?: number | undefined;
  /** The actual size in bytes, if a size limit was exceeded. */
  readonly bytes?: number | undefined;
  /** The limit in bytes, if a size limit was exceeded. */
  readonly bytesMax?: number | undefined;
}

const BRAND = Symbol.for('eraft.error');
const CODE_BY_WIRE_NUMBER = new Map<number, ErrorCode>(
  Object.entries(ERRORS).map(([code, spec]) => [spec.wire, code as ErrorCode]),
);

/**
 * The error with which eraft's operations fail. Invalid arguments cause a `TypeError` or `RangeError` instead.
 *
 * Branch on {@link EraftError.code}, because messages may change. After a failed write, {@link EraftError.outcome}
 * shows whether the write may have been applied. `name` is `'AbortError'` for `ERAFT_ABORTED`, and `'EraftError'`
 * otherwise.
 *
 * @example
 * try {
 *   await store.put('greeting', 'hello');
 * } catch (error) {
 *   if (!EraftError.is(error) || error.outcome !== 'unknown') throw error;
 *   // The write may have been applied. Read the key to find out.
 * }
 */
export class EraftError extends Error {
  /** The stable identifier of the failure. See {@link ERRORS}. */
  readonly code: ErrorCode;
  /** The current leader's id and address, if they are known. */
  readonly leader: { readonly id: number; readonly address: string } | undefined;
  /** The shard whose keys a cross-shard transaction could not lock. */
  readonly shard: number | undefined;
  /** The actual size in bytes, if a size limit was exceeded. */
  readonly bytes: number | undefined;
  /** The limit in bytes, if a size limit was exceeded. */
  readonly bytesMax: number | undefined;
  /** The number of keys that a `deleteRange` is known to have deleted before it failed, if there are any. */
  readonly deletedCount: number | undefined;
  readonly #outcome: Outcome | undefined;

  /** Creates an error with the given code, for example to simulate a failure in your tests. */
  constructor(code: ErrorCode, message: string, details: ErrorDetails = {}) {
    super(message, details.cause === undefined ? undefined : { cause: details.cause });
    this.name = code === 'ERAFT_ABORTED' ? 'AbortError' : 'EraftError';
    this.code = code;
    this.leader = details.leader;
    this.shard = details.shard;
    this.bytes = details.bytes;
    this.bytesMax = details.bytesMax;
    this.deletedCount = details.deletedCount;
    const outcomeKind = ERRORS[code].outcome;
    this.#outcome = outcomeKind === 'varies' ? details.outcome : outcomeKind === 'none' ? undefined : outcomeKind;
    Object.defineProperty(this, BRAND, { value: true });
  }

  /** Whether it is safe to repeat the call. Never true for a write that may have been applied. */
  get retryable(): boolean {
    return ERRORS[this.code].retryable;
  }

  /**
   * For a failed write, `'not-applied'` if it had no effect, or `'unknown'` if it may have been applied. Undefined for
   * errors that do not concern a write.
   */
  get outcome(): Outcome | undefined {
    return this.#outcome;
  }

  /**
   * Returns whether `error` is an `EraftError`. Unlike `instanceof`, this also recognizes errors from another loaded
   * copy of the package.
   */
  static is(error: unknown): error is EraftError {
    return typeof error === 'object' && error !== null && BRAND in error;
  }
}

/** Returns the error code for a wire number, or undefined if this version does not know the number. */
export function errorCodeFromWire(wire: number): ErrorCode | undefined {
  return CODE_BY_WIRE_NUMBER.get(wire);
}
