// Limits that are the same on every node, because each replica must be able to store anything that another accepts.

export const KiB = 1024;
export const MiB = 1024 * KiB;
export const GiB = 1024 * MiB;

/** The largest value of a 32-bit field, such as a replica id or a feature level. */
export const UINT32_MAX = 0xffff_ffff;

/**
 * The fixed size limits of eraft. They are not configurable, because all replicas must apply commands identically.
 * Sizes are in bytes. A batch is the set of commands that one client sends to one shard in one event-loop turn.
 *
 * @example
 * const value = Buffer.from('hello');
 * if (value.length > LIMITS.valueBytesMax) throw new RangeError('the value is too large to store');
 */
export const LIMITS = {
  /** The maximum size of a key. A larger key fails with `ERAFT_KEY_TOO_LARGE`. */
  keyBytesMax: 4 * KiB,
  /** The maximum size of a value. A larger value fails with `ERAFT_VALUE_TOO_LARGE`. */
  valueBytesMax: 1 * MiB,
  /** The maximum number of commands in a batch, including those inside transactions. */
  batchCommandsMax: 16_384,
  /**
   * The maximum number of range deletions in a batch. It is low, because each deletion may scan `deleteRangeKeysMax`
   * keys while the shard's other writes wait.
   */
  batchRangesMax: 16,
  /**
   * The maximum number of range conditions in a transaction. More fail with `ERAFT_BATCH_TOO_LARGE`. If the ranges hold
   * more keys than the cost budget of one log entry (64 MiB) covers, the transaction can fail with
   * `ERAFT_OUT_OF_RANGE`. A key costs its length plus 256 bytes, and a value below 16 KiB adds a quarter of its size.
   */
  transactionRangesMax: 64,
  /** The maximum encoded size of a batch. */
  batchBytesMax: 2 * MiB,
  /** The maximum size of a Redis request or transaction, and of the reply to a write, script or transaction. */
  redisBytesMax: 8 * MiB,
  /**
   * The maximum size of a batch that consists of one Redis request. It leaves room beyond `redisBytesMax` for the
   * request's declared keys and scripts, and room within `entryBytesMax` for headers.
   */
  redisBatchBytesMax: 9.5 * MiB,
  /** The maximum size of a frame between a client and a node that carries a Redis request or Redis replies. */
  redisFrameBytesMax: 10 * MiB,
  /** The maximum size of a log entry, which holds the batches that a leader collected in one event-loop turn. */
  entryBytesMax: 10 * MiB,
  /**
   * The maximum number of client sessions per shard. A session numbers a client's batches, so that a retry is applied
   * only once. Beyond the limit, the user with the most sessions loses its least recently used one.
   */
  sessionsMax: 16_384,
  /** The maximum number of unacknowledged batches per session. */
  sessionWindow: 256,
  /**
   * The maximum size of the result that a session stores for a batch, to answer a retry. A larger result is not
   * available to a retry. The `results` of transactions do not count, and the replies to Redis writes are always stored.
   */
  sessionResultBytesMax: 64 * KiB,
  /** The maximum number of keys that one command deletes. `deleteRange` deletes a larger range in several steps. */
  deleteRangeKeysMax: 100_000,
  /** The maximum number of keys in one read request. */
  readKeysMax: 16_384,
  /** The maximum number of entries in one page of a scan. */
  scanPageEntriesMax: 16_384,
  /** The maximum size of one page of a scan. */
  scanPageBytesMax: 4 * MiB,
  /** The maximum size of a shard's change log, from which watches are served. */
  changeLogBytesMax: 128 * MiB,
  /** How long the change log retains a change, and how long it stays active after the last watch has ended. */
  changeLogRetentionMs: 600_000,
  /**
   * The maximum size of a frame between a client and a node, including its header. For Redis requests and replies,
   * `redisFrameBytesMax` applies instead.
   */
  clientFrameBytesMax: 4 * MiB,
  /** The maximum size of a frame between two nodes, including its header. */
  peerFrameBytesMax: 16 * MiB,
} as const;
