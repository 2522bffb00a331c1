// The implementation of KeyValue on top of a transport. `Client` (over the network) and `Store` (an embedded node) both
// extend it.
import type { ReadableStream } from 'node:stream/web';
import { type Clock, type Random, systemClock } from '../base/clock.js';
import { ERRORS, EraftError, type Outcome } from '../base/errors.js';
import { LIMITS } from '../base/limits.js';
import type { TraceSource } from '../base/tracing.js';
import type { Compaction } from '../proto/backup-frames.js';
import { type Cluster, ClusterAdmin } from './admin/cluster.js';
import { type AdminDeps, backupStream, compactAllNodes } from './admin/maintenance.js';
import { UserAdmin, type Users } from './admin/users.js';
import { PendingCalls } from './call.js';
import { Channel } from './channel.js';
import type { ClientTransport, TransportLimits } from './client-transport.js';
import { createCodec } from './codec.js';
import { InflightLimiter } from './flow-control.js';
import type { CallOptions, Encoding } from './key-value.js';
import type { PipelineDeps } from './pipeline-deps.js';
import { CachedReads, type ReadCached } from './reads/cached-reads.js';
import { ReadRouter } from './reads/router.js';
import { ClientShardMap, type Shard } from './shard-map.js';
import { SingleRequests } from './single-request.js';
import { Turn } from './turn.js';
import { closedError, TypedHandle, type TypedHandleDeps } from './typed-handle.js';
import { WriteBacklog } from './writes/batch-queue.js';
import { WritePipeline, type WritePipelineOwner } from './writes/pipeline.js';
import { WriteRouter } from './writes/router.js';

export interface KeyValueClientOptions {
  readonly transport: ClientTransport;
  /** Reads synchronously from the memory of a node in this process. Absent for a network client. */
  readonly readCached?: ReadCached;
  /** The class name that is reported in trace events. Default: calls are not traced. */
  readonly traceSource?: TraceSource;
  /**
   * The clock for retry delays and for scheduling work at the end of an event-loop turn. Its timers must not keep the
   * process alive.
   */
  readonly clock?: Clock;
  /**
   * The clock for the deadlines of pending calls. It shows the same time as `clock`, but its timers keep the process
   * alive.
   */
  readonly keepAliveClock?: Clock;
  readonly random?: Random;
  /** The timeout for calls that do not set their own. Default: 5,000. */
  readonly timeoutMs?: number;
  /**
   * The maximum number of queued writes. The same limit applies separately to the keys of queued reads. Further calls
   * reject with ERAFT_OVERLOADED. Default: 131,072.
   */
  readonly queueCommandsMax?: number;
  /** The maximum size in bytes of the write queue, and likewise of the read queue. Default: 64 MiB. */
  readonly queueBytesMax?: number;
}

export const CALL_DEFAULTS = {
  timeoutMs: 5_000,
  queueCommandsMax: 131_072,
  queueBytesMax: 64 * 1024 * 1024,
} as const;

/** The limits that apply until the transport connects and reports those of the node. */
const INITIAL_LIMITS: TransportLimits = {
  keyBytesMax: LIMITS.keyBytesMax,
  valueBytesMax: LIMITS.valueBytesMax,
  frameBytesMax: LIMITS.clientFrameBytesMax,
  batchCommandsMax: LIMITS.batchCommandsMax,
  inflightBatchesMax: 1,
};

/**
 * The common base of `Client` and `Store`. It inherits the KeyValue methods from `TypedHandle`, with keys and values
 * returned as bytes, and adds administration, backups and compaction.
 */
export class KeyValueClient extends TypedHandle<Encoding['bytes'], Encoding['bytes']> {
  /**
   * Lists and changes the cluster's nodes and shards. See {@link Cluster}.
   *
   * @example
   * const nodes = await client.cluster.nodes();
   */
  readonly cluster: Cluster;
  /**
   * Manages users and their tokens. See {@link Users}.
   *
   * @example
   * const users = await client.users.list();
   */
  readonly users: Users;
  readonly #core: ClientCore;

  /** @internal */
  constructor(options: KeyValueClientOptions) {
    const core = new ClientCore(options);
    super(core, createCodec('bytes', 'bytes'));
    this.#core = core;
    this.cluster = new ClusterAdmin(core);
    this.users = new UserAdmin(core);
  }

  /**
   * Gives a subclass access to the client's internals. The Redis-compatible server uses it to submit Redis commands.
   *
   * @internal
   */
  protected static depsOf(store: KeyValueClient): TypedHandleDeps {
    return store.#core;
  }

  /**
   * Streams a point-in-time backup of all shards, in the file format that `eraft restore` reads. It contains every
   * write that was acknowledged before the call. The cluster keeps serving requests while the backup is read.
   *
   * @param options.timeoutMs - Applies to each chunk, not to the whole backup.
   * @returns The bytes of the backup. If the stream ends without an error, the backup is complete.
   * @throws {@link EraftError} The stream fails with `ERAFT_SNAPSHOT_LOST` if a node that sends part of the backup
   *   becomes unreachable. Start a new backup.
   * @example
   * import { createWriteStream } from 'node:fs';
   * import { Readable } from 'node:stream';
   * import { pipeline } from 'node:stream/promises';
   *
   * await pipeline(Readable.fromWeb(client.backup()), createWriteStream('all.snap'));
   */
  backup(options?: CallOptions): ReadableStream<Uint8Array> {
    return backupStream(this.#core, options);
  }

  /**
   * Makes every node take a snapshot and discard the log up to it, and waits until all have finished.
   *
   * @param options.timeoutMs - Applies to each progress request, not to the whole compaction.
   * @returns One result per node. Its `state` is `done`, `unreachable`, or `failed` with the cause in `problem`.
   * @example
   * for (const { state } of await client.compact()) console.log(state);
   */
  async compact(options?: CallOptions): Promise<readonly Compaction[]> {
    return await compactAllNodes(this.#core, options);
  }
}

/**
 * Creates and owns the client's components, and shuts them down on close. `client.as()` returns a handle with other key
 * and value encodings; all such handles share one `ClientCore`.
 */
class ClientCore implements TypedHandleDeps, AdminDeps {
  readonly traceSource: TraceSource;
  /** Sends frames over the transport, and matches responses to requests. */
  readonly channel: Channel;
  readonly pending: PendingCalls;
  readonly shardMap: ClientShardMap;
  readonly writes: WriteRouter;
  readonly reads: ReadRouter;
  /** Serves `get` synchronously from the memory of a node in this process. Undefined for a network client. */
  readonly cachedReads: CachedReads | undefined;
  /** Sends the requests that are not batched, such as scan pages and administrative requests. */
  readonly singleRequests: SingleRequests;
  /** Schedules `#endTurn`, which sends the calls that were made in one event-loop iteration (a turn) together. */
  readonly turn: Turn;
  readonly clock: Clock;
  readonly timeoutMs: number;
  readonly keepAliveClock: Clock;
  readonly random: Random;
  /**
   * The random source for session secrets and lock ids. Unlike `random`, it must not default to `Math.random`: if it is
   * undefined, the operating system's secure generator is used.
   */
  readonly secretRandom: Random | undefined;
  /** Callbacks that end watches and release locks. They run on close, while writes are still accepted. */
  readonly closeHooks = new Set<() => void>();
  /** The error for new calls, once the client is closed or its transport has ended. */
  #closedReason: EraftError | undefined;
  #closing: Promise<void> | undefined;

  constructor(options: KeyValueClientOptions) {
    this.traceSource = options.traceSource;
    this.keepAliveClock = options.keepAliveClock ?? systemClock({ keepAlive: true });
    this.clock = options.clock ?? systemClock({ keepAlive: false });
    this.random = options.random ?? Math.random;
    this.secretRandom = options.random;
    this.timeoutMs = options.timeoutMs ?? CALL_DEFAULTS.timeoutMs;
    this.channel = new Channel(options.transport, INITIAL_LIMITS);
    this.pending = new PendingCalls(this.keepAliveClock, () => this.turn.scheduleEnd());
    this.turn = new Turn(this.clock, () => this.#endTurn());
    const { channel, pending, turn, clock, timeoutMs } = this;
    const { random } = this;
    const deps: PipelineDeps = { channel, pending, turn, clock, timeoutMs, random, secretRandom: options.random };
    const queueCommandsMax = options.queueCommandsMax ?? CALL_DEFAULTS.queueCommandsMax;
    const queueBytesMax = options.queueBytesMax ?? CALL_DEFAULTS.queueBytesMax;
    this.shardMap = new ClientShardMap(deps);
    const { shardMap, secretRandom } = this;
    const backlog = new WriteBacklog(queueCommandsMax, queueBytesMax);
    const framesMax = (): number => Math.min(channel.limits.inflightBatchesMax, LIMITS.sessionWindow);
    const inflight = new InflightLimiter(framesMax, /* hasSeveralGroups */ () => shardMap.onlyShard === undefined);
    const createPipeline = (owner: WritePipelineOwner, shard: Shard): WritePipeline =>
      new WritePipeline(owner, shard, {
        channel,
        pending,
        turn,
        backlog,
        inflight,
        clock,
        random,
        secretRandom,
        timeoutMs,
      });
    this.writes = new WriteRouter({ channel, pending, turn, shardMap, backlog, inflight, createPipeline });
    this.singleRequests = new SingleRequests(deps);
    this.reads = new ReadRouter(deps, this.shardMap, this.singleRequests, {
      queueKeysMax: queueCommandsMax,
      queueBytesMax,
    });
    this.cachedReads = options.readCached && new CachedReads(options.readCached);
    const lifecycleListener = {
      onUp: () => undefined,
      onEnded: (reason: EraftError) => this.#end(reason),
      onAuthFailed: (reason: EraftError) => pending.cancelAll((outcome) => withOutcome(reason, outcome)),
    };
    channel.open([this.shardMap, this.writes, this.reads, this.singleRequests, lifecycleListener]);
  }

  #endTurn(): void {
    this.writes.flush();
    this.reads.flush();
    this.cachedReads?.endTurn();
    this.pending.endTurn();
  }

  assertOpen(): void {
    if (this.#closedReason !== undefined) throw withOutcome(this.#closedReason, 'not-applied');
  }

  /** Rejects all pending and future calls, because the transport has ended permanently. */
  #end(reason: EraftError): void {
    this.#closedReason ??= reason;
    this.pending.cancelAll((outcome) => withOutcome(reason, outcome));
  }

  close(timeoutMs: number): Promise<void> {
    this.#closing ??= this.#close(timeoutMs);
    return this.#closing;
  }

  /** Waits up to `timeoutMs` for the pending calls, rejects those that remain, and closes the transport. */
  async #close(timeoutMs: number): Promise<void> {
    for (const hook of this.closeHooks) hook();
    this.#closedReason ??= closedError();
    await new Promise<void>((resolve) => {
      const timer = this.keepAliveClock.after(timeoutMs, resolve);
      this.pending.whenIdle(() => {
        timer.cancel();
        resolve();
      });
    });
    this.pending.cancelAll((outcome) => closedWhilePendingError(outcome));
    this.pending.endTurn();
    this.shardMap.onEnded();
    this.writes.onEnded();
    this.reads.onEnded();
    this.channel.close();
  }
}

function closedWhilePendingError(outcome: Outcome | undefined): EraftError {
  const effect = outcome === 'unknown' ? 'the write may still be applied' : 'nothing was changed';
  return new EraftError('ERAFT_CLOSED', `the store was closed before the call completed; ${effect}`, { outcome });
}

/**
 * Adapts a connection-level error to one call, so that a write that may have been applied is never reported as not
 * applied.
 *
 * @param outcome - 'not-applied' or 'unknown' (may have been applied) for a write; undefined for a read.
 */
function withOutcome(error: EraftError, outcome: Outcome | undefined): EraftError {
  // Most error codes imply an outcome. Those marked 'varies' carry the outcome of the individual call.
  const codeOutcome = ERRORS[error.code].outcome;
  if (codeOutcome === 'varies')
    return new EraftError(error.code, error.message, { cause: error.cause ?? error, outcome });
  if (outcome === 'unknown' && codeOutcome !== 'unknown') {
    return new EraftError('ERAFT_OUTCOME_UNKNOWN', `the write was sent and may have been applied: ${error.message}`, {
      cause: error,
    });
  }
  return error;
}
