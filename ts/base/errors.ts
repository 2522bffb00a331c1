// All error codes that eraft reports to users. docs/reference/errors.md is generated from them and their comments.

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

  /**
   * The request needs the leader, but reached another node. The error's `leader` names the leader, if it is known.
   * `Client` redirects automatically.
   */
  ERAFT_NOT_LEADER: { wire: 1, retryable: true, outcome: 'not-applied' },
  /** No leader, or no node at all, could be reached in time. The message says which nodes are missing and why. */
  ERAFT_UNAVAILABLE: { wire: 2, retryable: true, outcome: 'not-applied' },
  /**
   * The node rejected the request because it has reached a limit on pending work, because other commands in the same
   * batch used up the cost budget, or because the leader has no file descriptors left.
   */
  ERAFT_OVERLOADED: { wire: 3, retryable: true, outcome: 'not-applied' },
  /**
   * The write adds data, and fewer than a quorum of its shard's nodes have disk space beyond their reserve. Reads and
   * deletions still work. If the reserve is used up too, all writes fail, and the message names the nodes.
   */
  ERAFT_DISK_FULL: { wire: 4, retryable: true, outcome: 'not-applied' },
  /** The write was sent, but no response arrived within `timeoutMs`. */
  ERAFT_TIMEOUT: { wire: 5, retryable: false, outcome: 'unknown' },
  /** The read received no response within `timeoutMs`. */
  ERAFT_READ_TIMEOUT: { wire: 6, retryable: true, outcome: 'none' },
  /** The leader was lost while it was handling the write. */
  ERAFT_OUTCOME_UNKNOWN: { wire: 7, retryable: false, outcome: 'unknown' },
  /**
   * The cluster has evicted the client session that deduplicates retries, because the client was idle for too long or
   * too many other clients were active.
   */
  ERAFT_SESSION_EXPIRED: { wire: 8, retryable: false, outcome: 'unknown' },
  /** A write arrived before an earlier write of the same client session. `Client` retries automatically. */
  ERAFT_SEQUENCE_GAP: { wire: 9, retryable: true, outcome: 'not-applied' },
  /**
   * The point-in-time view that a scan or backup was reading is gone, because it was unused for too long or its node
   * became unreachable.
   */
  ERAFT_SNAPSHOT_LOST: { wire: 10, retryable: true, outcome: 'none' },
  /** The call was aborted by its `signal`. The error's `name` is `AbortError`, and `cause` is the signal's reason. */
  ERAFT_ABORTED: { wire: 11, retryable: false, outcome: 'varies' },
  /** The store or client was closed before the call completed. */
  ERAFT_CLOSED: { wire: 12, retryable: false, outcome: 'varies' },
  /** A split has moved the keys to another shard. `Client` and `Store` retry automatically. */
  ERAFT_WRONG_SHARD: { wire: 13, retryable: true, outcome: 'not-applied' },
  /**
   * A watch cannot resume, because the changes after its cursor are no longer retained, or because the cursor belongs
   * to another cluster or is ahead of the store.
   */
  ERAFT_HISTORY_LOST: { wire: 14, retryable: false, outcome: 'none' },
  /** The lock was not acquired in time. */
  ERAFT_LOCK_TAKEN: { wire: 15, retryable: true, outcome: 'not-applied' },
  /** A held lock was released or could not be renewed. This is the abort reason of the `Lock.lost` signal. */
  ERAFT_LOCK_LOST: { wire: 16, retryable: false, outcome: 'none' },
  /** A cross-shard transaction has locked the key. `Client` and `Store` wait and retry automatically. */
  ERAFT_KEY_LOCKED: { wire: 19, retryable: true, outcome: 'not-applied' },
  /** Other writes changed what a `transaction` had read, in every attempt until its `timeoutMs` had passed. */
  ERAFT_CONFLICT: { wire: 90, retryable: true, outcome: 'not-applied' },
  /** The callback of a `transaction`, or the source of `putAll`, took longer than `timeoutMs`. */
  ERAFT_DEADLINE_EXCEEDED: { wire: 91, retryable: true, outcome: 'not-applied' },
  /**
   * A step of a cross-shard transaction is still queued behind older transactions, and that queue is advancing. Only
   * nodes receive this error, and they repeat the step.
   */
  ERAFT_KEY_QUEUED: { wire: 95, retryable: true, outcome: 'not-applied' },

  // ---- Invalid requests

  /** The key is empty. */
  ERAFT_KEY_EMPTY: { wire: 20, retryable: false, outcome: 'not-applied' },
  /** The key exceeds `LIMITS.keyBytesMax`. The error's `bytes` and `bytesMax` give the size and the limit. */
  ERAFT_KEY_TOO_LARGE: { wire: 21, retryable: false, outcome: 'not-applied' },
  /** The value exceeds `LIMITS.valueBytesMax`. The error's `bytes` and `bytesMax` give the size and the limit. */
  ERAFT_VALUE_TOO_LARGE: { wire: 22, retryable: false, outcome: 'not-applied' },
  /** A batch or transaction has too many commands or too many bytes for one log entry. */
  ERAFT_BATCH_TOO_LARGE: { wire: 23, retryable: false, outcome: 'not-applied' },
  /** A message exceeds the maximum frame size. */
  ERAFT_FRAME_TOO_LARGE: { wire: 24, retryable: false, outcome: 'not-applied' },
  /** The request is malformed or invalid. */
  ERAFT_BAD_REQUEST: { wire: 25, retryable: false, outcome: 'not-applied' },
  /** The callback of a transaction has started a write or another transaction on the same store, without `tx`. */
  ERAFT_NESTED_WRITE: { wire: 97, retryable: false, outcome: 'not-applied' },
  /** `increment` found a stored value that is not an integer. */
  ERAFT_NOT_A_NUMBER: { wire: 26, retryable: false, outcome: 'not-applied' },
  /** The call needs a value, but the key holds a Redis collection. Or a Redis command found a key of another type. */
  ERAFT_WRONG_TYPE: { wire: 93, retryable: false, outcome: 'not-applied' },
  /**
   * A handle's codec or schema rejected a stored key or value. The error's `key` is the stored key, and `cause` is the
   * codec's exception.
   */
  ERAFT_DECODE_FAILED: { wire: 92, retryable: false, outcome: 'not-applied' },
  /**
   * A command that was sent with `redis` failed. The message is the Redis error. The outcome is unknown only for a
   * script, which keeps the writes that it made before its error.
   */
  ERAFT_REDIS: { wire: 94, retryable: false, outcome: 'varies' },
  /** An increment would pass its `min`, its `max` or 2^53, or an appended value would exceed the size limit. */
  ERAFT_OUT_OF_RANGE: { wire: 27, retryable: false, outcome: 'not-applied' },
  /**
   * This version of eraft does not support the cluster's feature level, or the ends of a connection have no protocol
   * version in common.
   */
  ERAFT_VERSION: { wire: 28, retryable: false, outcome: 'not-applied' },
  /**
   * The node at this address belongs to another cluster. A connected client gets this error after its cluster has been
   * recreated or restored.
   */
  ERAFT_WRONG_CLUSTER: { wire: 29, retryable: false, outcome: 'not-applied' },
  /** An administrative change would reduce fault tolerance, and `force` was not set. */
  ERAFT_NEEDS_FORCE: { wire: 73, retryable: false, outcome: 'not-applied' },

  // ---- Authentication and authorization

  /** The node could not authenticate the caller: its credentials are missing, wrong, revoked or expired. */
  ERAFT_UNAUTHENTICATED: { wire: 35, retryable: false, outcome: 'not-applied' },
  /** The user lacks the permission for this operation. */
  ERAFT_FORBIDDEN: { wire: 36, retryable: false, outcome: 'not-applied' },
  /**
   * Access was revoked or reduced, but the nodes named in the message have not confirmed the change and may still grant
   * the old access. Do not repeat the change.
   */
  ERAFT_UNCONFIRMED: { wire: 37, retryable: false, outcome: 'none' },
  /**
   * A certificate is missing, unreadable, expired, from an unknown authority or issued for another identity, or only
   * one side of the connection uses TLS. Also returned for a new certificate user if the node accepts no client
   * certificates.
   */
  ERAFT_TLS: { wire: 60, retryable: false, outcome: 'not-applied' },

  // ---- The node and its environment

  /** An option or the installation is invalid, or two options contradict each other. */
  ERAFT_CONFIG: { wire: 40, retryable: false, outcome: 'none' },
  /** Another process, or another store in this process, is using the data directory. */
  ERAFT_DATA_LOCKED: { wire: 41, retryable: false, outcome: 'none' },
  /** The data directory belongs to another cluster or node. */
  ERAFT_DATA_MISMATCH: { wire: 42, retryable: false, outcome: 'none' },
  /** The data on disk is corrupt, and no intact replica is available. `eraft doctor` or the message says where. */
  ERAFT_DATA_DAMAGED: { wire: 43, retryable: false, outcome: 'varies' },
  /**
   * The node may have lost votes or acknowledged entries: its log is corrupt or incomplete, or its data directory was
   * replaced by an older copy. It never runs again, and must be replaced. Keep its data directory while any shard lacks
   * a quorum, because it may have the last copy of that shard.
   */
  ERAFT_LOG_LOST: { wire: 52, retryable: false, outcome: 'varies' },
  /** The data has a format that this version of eraft does not read. Use the version that wrote it. */
  ERAFT_DATA_VERSION: { wire: 44, retryable: false, outcome: 'none' },
  /** The data directory contains no store, although one is required, for example by `mustExist`. */
  ERAFT_DATA_MISSING: { wire: 51, retryable: false, outcome: 'none' },
  /** A system call failed, for example because of a missing permission, a missing directory or a failing device. */
  ERAFT_IO: { wire: 45, retryable: false, outcome: 'none' },
  /** The address to listen on is already in use. */
  ERAFT_PORT_IN_USE: { wire: 46, retryable: false, outcome: 'none' },
  /** The node is not a member: it was removed, or its data directory was emptied or replaced. */
  ERAFT_IDENTITY_MISMATCH: { wire: 47, retryable: false, outcome: 'none' },
  /** The node is running twice: another process uses a copy of its data directory. */
  ERAFT_DUPLICATE_NODE: { wire: 49, retryable: false, outcome: 'none' },
  /**
   * The node has stopped serving because of a disk failure or a bug. The message and its log give the cause. A client
   * that detects a bug of its own also stops with this error, and must be replaced by a new one.
   */
  ERAFT_FAILED: { wire: 48, retryable: false, outcome: 'varies' },
  /**
   * The node cannot apply a committed entry, because a newer version wrote it or because of a bug. This error is the
   * `cause` of an `ERAFT_FAILED`. A restart does not help, so `eraft serve` keeps running and reports the reason in its
   * status. For a `ReplicatedStateMachine`, it means that your state machine threw an exception and must be fixed.
   */
  ERAFT_CANNOT_APPLY: { wire: 50, retryable: false, outcome: 'none' },
} as const satisfies Record<string, ErrorSpec>;

/** The value of {@link EraftError.code}: one of the keys of {@link ERRORS}. */
export type ErrorCode = keyof typeof ERRORS;

export function isErrorCode(text: unknown): text is ErrorCode {
  return typeof text === 'string' && Object.hasOwn(ERRORS, text);
}

/** The outcome of a failed write: `'not-applied'` if it had no effect, or `'unknown'` if it may have been applied. */
export type Outcome = 'not-applied' | 'unknown';

/** A node of a cluster. */
export interface NodeAddress {
  /** The node id. */
  readonly id: number;
  /** The address at which it serves clients, as host:port. Undefined if it is unknown, or the node serves none. */
  readonly address: string | undefined;
}

/** The parts of an error's message, for programs that lay them out themselves. Their wording may change. */
export interface ErrorExplanation {
  /** What failed. */
  readonly summary: string;
  /** Why it failed. */
  readonly reason?: string | undefined;
  /** The next step for the user. */
  readonly advice?: string | undefined;
  /** The effect on the data, such as `nothing was changed`. */
  readonly impact?: string | undefined;
}

/** Optional details for the {@link EraftError} constructor. */
export interface ErrorDetails {
  /** The underlying error. */
  readonly cause?: unknown;
  /** The outcome of the write. Required for codes whose outcome is `'varies'`, and ignored for all others. */
  readonly outcome?: Outcome | undefined;
  /** The current leader, if it is known. */
  readonly leader?: NodeAddress | undefined;
  /** The shard whose keys a cross-shard transaction could not lock. */
  readonly shard?: number | undefined;
  /** The key that could not be decoded, or whose value could not be, including its namespace. */
  readonly key?: Uint8Array | undefined;
  /** The number of keys that a `deleteRange` is known to have deleted before it failed. */
  readonly deletedCount?: number | undefined;
  /** The number of leading entries that a failed `putAll` has certainly stored. */
  readonly storedCount?: number | undefined;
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
  /** The parts of `message`. Many errors have only a summary. */
  readonly explanation: ErrorExplanation;
  /** The current leader's id and address, if they are known. */
  readonly leader: NodeAddress | undefined;
  /** The shard whose keys a cross-shard transaction could not lock. */
  readonly shard: number | undefined;
  /** The key that could not be decoded, or whose value could not be, including its namespace. */
  readonly key: Uint8Array | undefined;
  /** The actual size in bytes, if a size limit was exceeded. */
  readonly bytes: number | undefined;
  /** The limit in bytes, if a size limit was exceeded. */
  readonly bytesMax: number | undefined;
  /** The number of keys that a `deleteRange` is known to have deleted before it failed, if there are any. */
  readonly deletedCount: number | undefined;
  /** The number of leading entries that a failed `putAll` has certainly stored. */
  readonly storedCount: number | undefined;
  readonly #outcome: Outcome | undefined;

  /** Creates an error with the given code, for example to simulate a failure in your tests. */
  constructor(code: ErrorCode, message: string | ErrorExplanation, details: ErrorDetails = {}) {
    const explanation = typeof message === 'string' ? { summary: message } : message;
    super(formatExplanation(explanation), details.cause === undefined ? undefined : { cause: details.cause });
    this.name = code === 'ERAFT_ABORTED' ? 'AbortError' : 'EraftError';
    this.code = code;
    this.explanation = explanation;
    this.leader = details.leader;
    this.shard = details.shard;
    this.key = details.key;
    this.bytes = details.bytes;
    this.bytesMax = details.bytesMax;
    this.deletedCount = details.deletedCount;
    this.storedCount = details.storedCount;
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

function formatExplanation({ summary, reason, advice, impact }: ErrorExplanation): string {
  const sentences = [
    impact ? `${summary}; ${impact}` : summary,
    reason && `Cause: ${reason.replace(/\.$/, '')}`,
    advice && `Next step: ${advice}`,
  ];
  return sentences.filter(Boolean).join('. ');
}

/** Returns a copy of `error` in which the given parts of the explanation are replaced. */
export function reworded(
  { code, explanation, cause, outcome }: EraftError,
  parts: Partial<ErrorExplanation>,
): EraftError {
  return new EraftError(code, { ...explanation, ...parts }, { cause, outcome });
}

/** Returns the error code for a wire number, or undefined if this version does not know the number. */
export function errorCodeFromWire(wire: number): ErrorCode | undefined {
  return CODE_BY_WIRE_NUMBER.get(wire);
}

export function errorMessage(thrown: unknown): string {
  // Under Jest, the errors of Node.js are not instances of this `Error` class.
  const { message } = Object(thrown);
  return typeof message === 'string' ? message : String(thrown);
}

export function noRoomError(): EraftError {
  return new EraftError(
    'ERAFT_DISK_FULL',
    'the write adds data, but too few nodes have disk space; nothing was changed. Delete keys, or enlarge the disks',
  );
}
