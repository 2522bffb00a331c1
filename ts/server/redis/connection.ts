// One Redis client's connection. Requests are parsed, started and answered in the order in which they arrive. Its
// ordering class (command.ts) determines what a command may overlap with.
//
// SAFETY: pipelined commands take effect in order.
// Claim:   a command sees the effects of all earlier commands on its connection and of no later ones, even if the
//          client does not wait for replies.
// Why:     a command starts only if all commands in flight have its ordering class. The write path keeps writes to one
//          shard in order. A batch of reads runs alone, and keeps its own order (batched-reads.ts).
// Limit:   other clients may observe concurrent writes to different shards in any order.
// Tested:  test/integration/redis/commands.test.ts

import type { Socket } from 'node:net';
import type { Timer } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { invariant } from '../../base/invariant.js';
import { KiB, MiB } from '../../base/limits.js';
import type { Holding, Pool } from '../../base/pool.js';
import { nextTick } from '../../base/timers.js';
import { authenticatedClientName } from '../../tls/identity.js';
import { limitTlsRecords } from '../../tls/record-limits.js';
import type { OrderingClass } from './command.js';
import type { BatchOutput, CommandBatch } from './command-batch.js';
import type { RedisContext } from './context.js';
import {
  admit,
  batchFor,
  consumesElements,
  type Dispatcher,
  dispatch,
  type KnownCommand,
  mayGrowKey,
  type ParsedCommand,
} from './dispatch.js';
import { COMMAND_TIMEOUT_MS, isOutage } from './outage.js';
import { errorReply, type Reply, type ReplyOrPromise } from './replies.js';
import { RequestReader } from './request-reader.js';
import type { Session, SessionConnection } from './session.js';
import { fairShareThrottle } from './time-slicer.js';

/** The limit on queued commands, and separately on unsent replies. */
const PIPELINE_COMMANDS_MAX = 1_024;
/** The limit on the memory of queued and running commands together, and separately on their size in the Raft log. */
const PIPELINE_BYTES_MAX = 4 * MiB;
/** The limit on Sentinel queries in flight, each of which asks other nodes. */
const SENTINEL_QUERIES_MAX = 16;
const DEFERRED_INPUT_BYTES_MAX = 2 * KiB;
/** The parser reads the clock whenever it has produced requests with this much memory. */
const TIME_CHECK_BYTES = 16 * KiB;
/** A batch pauses above this many unflushed bytes, unless its client may be unable to read before it has sent more. */
const BATCH_PAUSE_BYTES = 64 * KiB;
/**
 * No command is started while this many reply bytes wait to be flushed to the socket. The limit is large, because some
 * clients send a whole pipeline before they read.
 */
const UNFLUSHED_PAUSE_BYTES = 16 * MiB;
/** A subscriber with more unflushed bytes than this is disconnected. */
const SUBSCRIBER_BYTES_MAX = 32 * MiB;
/** The time that a closing connection has to finish its commands, and to send their replies. */
const CLOSE_TIMEOUT_MS = COMMAND_TIMEOUT_MS + 2_000;
/**
 * The socket stays open this long after the last reply. Closing it while the client is still sending could discard that
 * reply.
 */
const LINGER_MS = 1_000;

interface RedisConnectionDeps extends RedisContext {
  readonly dispatcher: Dispatcher;
  readonly openSession: (connection: SessionConnection) => Session;
  readonly memory: Pool;
}

interface ReplySlot {
  reply: Reply | undefined;
}

interface RunningCommand extends ReplySlot {
  readonly ordering: OrderingClass | undefined;
  memoryBytes: number;
  joinedReads: number;
}

/** A batch that further commands may join. */
interface OpenBatch {
  readonly batch: CommandBatch;
  readonly running: RunningCommand;
}

export class RedisConnection implements SessionConnection {
  readonly session: Session;
  readonly address: string;
  /** The common name of the client's verified TLS certificate, if any. */
  readonly certificateName: string | undefined;
  /** True once the client has sent a blocking command, as the workers of a job queue do. */
  isConsumer = false;
  /** Resolves once no command can start any more, which may be after the socket has closed. */
  readonly closed: Promise<void>;
  #resolveClosed: (() => void) | undefined;
  readonly #socket: Socket;
  readonly #deps: RedisConnectionDeps;
  /** The memory that this connection's requests, replies and subscriptions use. */
  readonly #holding: Holding;
  readonly #reader = new RequestReader();
  readonly #queued: ParsedCommand[] = [];
  /** One slot per reply, in sending order. A slot is empty until its command completes. */
  readonly #replySlots: ReplySlot[] = [];
  /** The ordering class of the commands in flight, or undefined if there are none. */
  #activeOrdering: OrderingClass | undefined;
  #inFlightCount = 0;
  /** True if a write in flight, such as RENAME or a script, may make a key much larger than it was. */
  #hasUnboundedWrite = false;
  /** The read-only commands in flight that have joined writes in the log. */
  #joinedReads = 0;
  /** Set only during `#startQueued`. */
  #openBatch: OpenBatch | undefined;
  /** The first queued command, once it is known to be a read that has to wait for the writes in flight. */
  #waitingRead: ParsedCommand | undefined;
  /** Set while a batch waits in `BatchOutput.whenReady`. */
  #resumeBatch: (() => void) | undefined;
  #queuedWriteCount = 0;
  /** The memory of the queued and running commands. */
  #requestBytes = 0;
  /** The bytes of completed replies that the operating system has not yet accepted. */
  #unflushedBytes = 0;
  /** The memory of `#reader` that is already included in `#holding`. */
  #readerBytes = 0;
  /**
   * Only moves forward, and may skip states:
   * - `open`: requests are read and run.
   * - `draining`: the input has ended or is malformed. The queued commands still run.
   * - `ending`: no more commands are started. The socket closes after the pending replies.
   */
  #state: 'open' | 'draining' | 'ending' | 'closed' = 'open';
  /** Sent after the last reply. */
  #protocolError: Reply | undefined;
  #isPumpScheduled = false;
  /** True while the client, which has not authenticated, waits for the next event-loop turn. */
  #isYielding = false;
  #hasRunRequest = false;
  #hasSkippedPop = false;
  readonly #mustWait: ReturnType<typeof fairShareThrottle>;
  /** The `onClose` callback of each `pause` that is in effect. */
  readonly #pauses = new Set<() => void>();
  /** Set while a blocking command runs. No other command runs then, so it has the last of `#replySlots`. */
  #onHangUp: (() => void) | undefined;

  constructor(socket: Socket, deps: RedisConnectionDeps) {
    this.certificateName = authenticatedClientName(socket);
    this.address = `${socket.remoteAddress}:${socket.remotePort}`;
    this.closed = new Promise((resolve) => {
      this.#resolveClosed = resolve;
    });
    this.#socket = socket;
    this.#deps = deps;
    this.#mustWait = fairShareThrottle(deps.clock, this.#pump);
    this.#holding = deps.memory.open(
      () =>
        this.#evict('the memory for Redis clients, a share of memoryBytes, is used up, and this client uses the most'),
      () => this.session.caller,
    );
    this.session = deps.openSession(this);
    limitTlsRecords(socket, deps.clock, () => this.session.caller !== undefined);
    socket.on('data', (chunk) => this.#onData(chunk));
    socket.on('end', () => this.#schedulePump());
    socket.on('close', () => this.#onSocketClosed());
  }

  get isClosed(): boolean {
    return this.#state === 'closed';
  }

  get hasCommandsInFlight(): boolean {
    return this.#inFlightCount > 0;
  }

  get #hasInputEnded(): boolean {
    return this.#socket.readableEnded || this.#socket.destroyed;
  }

  get #isEnding(): boolean {
    return this.#state === 'ending' || this.#state === 'closed';
  }

  /**
   * True if the time slice is used up. The first request of an unauthenticated client runs anyway: it may be an AUTH,
   * and until that has run, the input behind it counts towards limits that close the connection.
   */
  get #isOutOfTime(): boolean {
    return this.#deps.timeSlicer.isExhausted && (this.#hasRunRequest || this.session.caller !== undefined);
  }

  /** Sends a pub/sub message after the replies that are already pending, except that of a blocking command. */
  push(message: Reply): void {
    if (this.#isEnding) return;
    if (this.#unflushedBytes > SUBSCRIBER_BYTES_MAX) this.#evict('the subscriber is not reading its messages');
    else {
      const slot: ReplySlot = { reply: undefined };
      if (this.#onHangUp === undefined) this.#replySlots.push(slot);
      else this.#replySlots.splice(-1, 0, slot);
      this.#fillSlot(slot, message);
      // One message can cause thousands of socket writes, so they take their time from the subscriber's slices.
      this.#deps.timeSlicer.defer(this.#pump, this.session.caller?.fairShare);
    }
  }

  /** Adds `bytes` to the memory usage of this connection and of the server. A negative value releases memory. */
  trackMemory(bytes: number): void {
    this.#deps.memory.resize(this.#holding, this.#holding.amount + bytes);
  }

  pause(onClose: () => void): () => void {
    this.#pauses.add(onClose);
    return () => {
      this.#pauses.delete(onClose);
      this.#pump(); // at once, so that the next scripts of a pipeline join the same batch (script-queue.ts)
    };
  }

  beginBlocking(onHangUp: () => void): () => void {
    this.isConsumer = true;
    this.#onHangUp = onHangUp;
    return () => {
      this.#onHangUp = undefined;
    };
  }

  /** Closes the connection after replying to the commands in flight, or at once if the client has reset it. */
  end(): void {
    if (this.#socket.destroyed) this.destroy();
    if (this.#isEnding) return;
    this.#state = 'ending';
    this.#onHangUp?.();
    this.#destroyAfter(CLOSE_TIMEOUT_MS);
    this.#schedulePump();
  }

  /** Closes the connection immediately, because it exceeds a limit. */
  #evict(reason: string): void {
    this.#deps.stats.dropped++;
    this.#deps.logger.warn(`closing the connection of a Redis client: ${reason}`, { client: this.address });
    this.destroy();
  }

  destroy(): void {
    if (this.isClosed) return;
    this.#deps.memory.close(this.#holding);
    this.#state = 'closed';
    this.#onHangUp?.();
    this.session.close();
    for (const onClose of this.#pauses) onClose();
    this.#replySlots.length = 0;
    this.#socket.destroy();
    this.#resumeBatch?.();
    this.#resolveClosed?.();
  }

  /**
   * A client that closes without reading its replies resets the connection. As in Redis, the writes that were received
   * still run, up to the first pop or blocking command.
   */
  #onSocketClosed(): void {
    const mayBeWriting = this.hasCommandsInFlight && this.#activeOrdering !== 'keyRead';
    const hasWork = mayBeWriting || this.#queued.length > 0 || this.#reader.memoryBytes > 0;
    if (!hasWork || this.#isEnding || this.#onHangUp !== undefined || this.session.caller === undefined) this.destroy();
    else {
      this.#destroyAfter(CLOSE_TIMEOUT_MS);
      this.#schedulePump();
    }
  }

  #destroyAfter(ms: number): void {
    const timer = this.#deps.clock.after(ms, () => this.destroy());
    void this.closed.then(() => timer.cancel());
  }

  /**
   * Small requests run at the end of the turn, with those of all other connections. That is faster than alternating
   * between system calls and commands. More input is parsed at once, which counts its memory and may pause the socket.
   */
  #onData(chunk: Buffer): void {
    this.#deps.siblings.receiveUpdates();
    this.session.onBytesReceived(chunk.length);
    if (this.#state === 'open') this.#reader.append(chunk);
    const { caller } = this.session;
    if (caller === undefined || this.#reader.memoryBytes > DEFERRED_INPUT_BYTES_MAX) this.#pump();
    else this.#deps.timeSlicer.defer(this.#pump, caller.fairShare);
  }

  /** Runs `#pump` on the next tick, so that replies which complete together are sent in one write. */
  #schedulePump(): void {
    if (this.#isPumpScheduled) return;
    this.#isPumpScheduled = true;
    nextTick(() => {
      this.#isPumpScheduled = false;
      this.#pump();
    });
  }

  /**
   * Makes all possible progress: sends replies, parses requests, starts commands, and finally closes the socket. Once
   * the time slice is used up, the rest is deferred to a later turn.
   */
  readonly #pump = (): void => {
    if (this.isClosed || this.#socket.writableEnded) return;
    this.#sendReadyReplies();
    const isParsingPaused = this.#parseRequests();
    this.#startQueued();
    const needsAnotherSlice = (isParsingPaused || this.#queued.length > 0) && this.#deps.timeSlicer.isExhausted;
    if (needsAnotherSlice) this.#deps.timeSlicer.defer(this.#pump, this.session.caller?.fairShare);
    if (this.#state !== 'open' || this.#hasInputEnded) this.#onHangUp?.();
    // A paused socket does not report that the client has left, which a blocking command must know.
    const readsAhead = this.#onHangUp !== undefined && this.#readerBytes < PIPELINE_BYTES_MAX;
    if (isParsingPaused && !readsAhead) this.#socket.pause();
    else this.#socket.resume();
    this.#resumeBatch?.();
    const shouldClose = this.#isEnding || (this.#state === 'draining' && this.#queued.length === 0);
    if (!shouldClose || this.#replySlots.length > 0) return;
    if (this.#socket.destroyed) this.destroy();
    else if (this.#socket.writableLength === 0) {
      this.#state = 'ending';
      this.#destroyAfter(LINGER_MS);
      this.#socket.end(this.#protocolError ?? '', 'latin1');
    }
  };

  /**
   * Parses buffered requests into the queue. Returns true if it stopped because the queue is full, because the time
   * slice is used up, or to yield to other connections.
   */
  #parseRequests(): boolean {
    const bytesBefore = this.#requestBytes + this.#readerBytes;
    let nextTimeCheck = this.#requestBytes;
    try {
      while (this.#state === 'open' && this.#reader.memoryBytes > 0) {
        if (this.#queued.length >= PIPELINE_COMMANDS_MAX || this.#requestBytes >= PIPELINE_BYTES_MAX) return true;
        if (this.#requestBytes >= nextTimeCheck) {
          if (this.#isOutOfTime) return true;
          nextTimeCheck = this.#requestBytes + TIME_CHECK_BYTES;
        }
        const isAuthenticated = this.session.caller !== undefined;
        // The previous request must run first, because it may be the AUTH that lifts the limits.
        if (!isAuthenticated && (this.#isYielding || this.#queued.length > 0)) return true;
        const args = this.#reader.next(isAuthenticated);
        if (args === undefined) break;
        if (!isAuthenticated) this.#yield();
        const parsed = this.#deps.dispatcher.lookUp(args);
        this.#queued.push(parsed);
        if (parsed.command?.ordering === 'write') this.#queuedWriteCount++;
        this.#requestBytes += parsed.memoryBytes;
      }
      if (this.#hasInputEnded && this.#state === 'open') this.#state = 'draining';
    } catch (error) {
      this.#protocolError = this.#errorToReply(error);
      if (this.#state === 'open') this.#state = 'draining';
    } finally {
      this.#readerBytes = this.#reader.memoryBytes;
      this.trackMemory(this.#requestBytes + this.#readerBytes - bytesBefore);
    }
    return false;
  }

  /** Allows one request per turn. Each client without a token could otherwise use a whole time slice. */
  #yield(): void {
    this.#isYielding = true;
    this.#deps.clock.endOfTurn(() => {
      this.#isYielding = false;
      this.#pump();
    });
  }

  /** Starts queued commands in order, until one of them has to wait. */
  #startQueued(): void {
    if (this.#queued.length === 0 || this.#isOutOfTime || this.#mustWait(this.session.caller?.fairShare)) return;
    let startedCount = 0;
    for (const parsed of this.#queued) {
      const ordering = this.#orderingOf(parsed, /* isLast */ startedCount === this.#queued.length - 1);
      if (!this.#joinsOpenBatch(parsed, ordering)) {
        this.#runOpenBatch();
        if (!this.#canStart(ordering) || (startedCount > 0 && this.#deps.timeSlicer.isExhausted)) break;
      }
      if (parsed.command?.ordering === 'write') this.#queuedWriteCount--;
      if (this.#socket.destroyed && (this.#hasSkippedPop || ordering === 'keyRead' || consumesElements(parsed)))
        this.#skip(parsed);
      else this.#start(parsed, ordering);
      startedCount++;
    }
    this.#queued.splice(0, startedCount);
    this.#runOpenBatch();
  }

  /**
   * A read may join the writes in the log if another write is queued behind it, or if it is the last queued command.
   * Otherwise it waits for them, because several reads are faster outside the log.
   */
  #orderingOf(parsed: ParsedCommand, isLast: boolean): OrderingClass | undefined {
    if (parsed === this.#waitingRead) return 'keyRead';
    const mayJoinWrites = this.#activeOrdering === 'write' && (this.#queuedWriteCount > 0 || isLast);
    const writes = this.#hasUnboundedWrite ? 'unbounded' : 'small';
    const { dispatcher } = this.#deps;
    const ordering = dispatcher.orderingFor(this.session, parsed, mayJoinWrites ? writes : 'none', this.#joinedReads);
    if (mayJoinWrites && ordering === 'keyRead') this.#waitingRead = parsed;
    return ordering;
  }

  #joinsOpenBatch(parsed: ParsedCommand, ordering: OrderingClass | undefined): boolean {
    const open = this.#openBatch;
    if (open === undefined || parsed.command === undefined) return false;
    return ordering === open.running.ordering && open.batch.accepts(parsed.command, parsed.args);
  }

  #canStart(ordering: OrderingClass | undefined): boolean {
    const isFull =
      this.#replySlots.length >= PIPELINE_COMMANDS_MAX ||
      this.#unflushedBytes >= UNFLUSHED_PAUSE_BYTES ||
      this.session.replicatingBytes >= PIPELINE_BYTES_MAX;
    if (isFull || this.#isEnding || this.#pauses.size > 0) return false;
    if (this.#activeOrdering === undefined) return true;
    if (this.#activeOrdering === 'exclusive' || this.#activeOrdering === 'keyRead') return false;
    if (this.#activeOrdering === 'sentinelQuery' && this.#inFlightCount >= SENTINEL_QUERIES_MAX) return false;
    // A command without an ordering class, such as UNSUBSCRIBE or PING, does not use the store, so it may start at
    // once. It waits only for a running SUBSCRIBE, because it may depend on the subscriptions.
    return ordering === undefined ? this.#activeOrdering !== 'subscribe' : ordering === this.#activeOrdering;
  }

  /** Drops a command whose reply no client would receive. Later commands may depend on a pop, so they go too. */
  #skip(parsed: ParsedCommand): void {
    this.#runOpenBatch();
    this.#complete(this.#begin(/* ordering */ undefined, parsed.memoryBytes), '');
    this.#hasSkippedPop ||= consumesElements(parsed);
  }

  /** Runs the command by itself, or adds it to a batch. An open batch must accept it. */
  #start(parsed: ParsedCommand, ordering: OrderingClass | undefined): void {
    this.#hasRunRequest = true;
    this.#waitingRead = undefined;
    this.#deps.stats.commands++;
    try {
      const admitted = admit(this.session, parsed);
      this.#hasUnboundedWrite = (this.#hasUnboundedWrite && this.#inFlightCount > 0) || mayGrowKey(admitted);
      const batch =
        this.#openBatch?.batch ?? batchFor(this.session, admitted, ordering, this.#deps.service.isAnyDiskFull);
      if (batch === undefined) this.#runAlone(admitted, ordering);
      else {
        batch.add(admitted.command, admitted.args);
        this.#openBatch ??= { batch, running: this.#begin(ordering, /* memoryBytes */ 0) };
        this.#include(this.#openBatch.running, admitted);
      }
    } catch (error) {
      const running = this.#begin(/* ordering */ undefined, parsed.memoryBytes);
      this.#runOpenBatch();
      this.#fail(running, error);
    }
  }

  #begin(ordering: OrderingClass | undefined, memoryBytes: number): RunningCommand {
    if (ordering !== undefined && this.#activeOrdering !== undefined) {
      invariant(ordering === this.#activeOrdering, 'all commands in flight have one ordering class');
      invariant(
        ordering !== 'keyRead' && ordering !== 'exclusive',
        'a batch of reads or an exclusive command runs alone',
      );
    }
    const running: RunningCommand = { reply: undefined, ordering, memoryBytes, joinedReads: 0 };
    this.#replySlots.push(running);
    if (ordering !== undefined) {
      this.#activeOrdering = ordering;
      this.#inFlightCount++;
    }
    return running;
  }

  #include(running: RunningCommand, { command, memoryBytes }: KnownCommand): void {
    running.memoryBytes += memoryBytes;
    if (command.ordering !== 'keyRead' || running.ordering !== 'write') return;
    running.joinedReads++;
    this.#joinedReads++;
  }

  #runAlone(command: KnownCommand, ordering: OrderingClass | undefined): void {
    const running = this.#begin(ordering, /* memoryBytes */ 0);
    this.#include(running, command);
    this.#settle(
      running,
      () => dispatch(this.session, command),
      (reply) => this.#completeCommand(running, reply),
    );
  }

  #runOpenBatch(): void {
    if (this.#openBatch === undefined) return;
    const { batch, running } = this.#openBatch;
    this.#openBatch = undefined;
    this.#settle(
      running,
      () => batch.run(this.#outputOf(running)),
      (reply) => this.#complete(running, reply),
    );
  }

  #settle(running: RunningCommand, run: () => ReplyOrPromise, onReply: (reply: Reply) => void): void {
    try {
      const result = run();
      if (typeof result === 'string') onReply(result);
      else result.then(onReply, (error) => this.#fail(running, error));
    } catch (error) {
      this.#fail(running, error);
    }
  }

  #outputOf(running: RunningCommand): BatchOutput {
    return {
      send: (text) => {
        const position = this.#replySlots.indexOf(running);
        if (position < 0 || text === '') return;
        const slot: ReplySlot = { reply: undefined };
        this.#replySlots.splice(position, 0, slot);
        this.#fillSlot(slot, text);
        this.#sendReadyReplies();
      },
      countErrors: (count) => {
        this.#deps.stats.errors += count;
      },
      whenReady: (stallMs) => this.#whenReady(stallMs),
    };
  }

  #whenReady(stallMs: number | undefined): Promise<boolean> {
    const { clock, timeSlicer } = this.#deps;
    const fairShare = this.session.caller?.fairShare;
    // Messages that wait behind the batch do not count. While input is paused, the client may be blocked in sending its
    // pipeline, and unable to read.
    const isBacklogged = (): boolean =>
      this.#socket.writableLength >= (this.#socket.isPaused() ? UNFLUSHED_PAUSE_BYTES : BATCH_PAUSE_BYTES);
    const startTimer = (): Timer | undefined => (stallMs === undefined ? undefined : clock.after(stallMs, onTimeout));
    const onTimeout = (): void => {
      if (isBacklogged()) this.#evict('it has stopped reading a large reply');
      else stallTimer = startTimer();
    };
    let stallTimer = startTimer();
    return new Promise((resolve, reject) => {
      this.#resumeBatch = () => {
        const isOpen = !this.#socket.destroyed;
        if (isOpen && (isBacklogged() || this.#mustWait(fairShare))) return;
        if (isOpen && timeSlicer.isExhausted) return timeSlicer.defer(this.#pump, fairShare);
        this.#resumeBatch = undefined;
        stallTimer?.cancel();
        // The client decides how long a batch lasts, so the batch must not outlast its rights.
        const { caller } = this.session;
        if (!isOpen || !(caller?.isClosed || caller?.mayBeOutdated)) resolve(isOpen);
        else reject(new EraftError('ERAFT_UNAVAILABLE', "the user's rights have changed, or cannot be confirmed"));
      };
      this.#resumeBatch();
    });
  }

  /** If the error has no reply (outage.ts), the connection closes after the replies of the earlier commands. */
  #fail(running: RunningCommand, error: unknown): void {
    const reply = this.#errorToReply(error);
    if (reply === undefined) {
      const position = this.#replySlots.indexOf(running);
      if (position >= 0) this.#replySlots.length = position;
      this.#protocolError = undefined;
      this.session.sequence.close();
      this.end();
    }
    this.#completeCommand(running, reply ?? '');
  }

  #completeCommand(running: RunningCommand, reply: Reply): void {
    if (reply[0] === '-') this.#deps.stats.errors++;
    this.#complete(running, reply);
  }

  #complete(running: RunningCommand, reply: Reply): void {
    if (running.ordering !== undefined && --this.#inFlightCount === 0) this.#activeOrdering = undefined;
    this.#joinedReads -= running.joinedReads;
    this.#requestBytes -= running.memoryBytes;
    this.trackMemory(-running.memoryBytes);
    this.#fillSlot(running, reply);
    this.#schedulePump();
  }

  #fillSlot(slot: ReplySlot, reply: Reply): void {
    slot.reply = reply;
    this.session.caller?.recordBytesSent(reply.length);
    this.#unflushedBytes += reply.length;
    this.trackMemory(reply.length);
  }

  #sendReadyReplies(): void {
    let [text, count] = ['', 0];
    for (const { reply } of this.#replySlots) {
      if (reply === undefined || text.length > UNFLUSHED_PAUSE_BYTES) break;
      text += reply;
      count++;
    }
    if (count === 0) return;
    this.#replySlots.splice(0, count);
    const bytes = text.length;
    this.#socket.write(text, 'latin1', () => {
      const wasPaused = this.#unflushedBytes >= UNFLUSHED_PAUSE_BYTES || this.#resumeBatch !== undefined;
      this.#unflushedBytes -= bytes;
      this.trackMemory(-bytes);
      if (wasPaused || this.#state !== 'open') this.#schedulePump();
    });
  }

  #errorToReply(error: unknown): Reply | undefined {
    const { logger, stats } = this.#deps;
    const reply = errorReply(error);
    if (reply !== undefined) return reply;
    if (!isOutage(error)) logger.error('internal error in a Redis command', { error });
    else if (!this.#isEnding) {
      stats.dropped++;
      logger.warn('closing the connection of a Redis client: its command cannot be completed', {
        client: this.address,
        error,
      });
    }
    return undefined;
  }
}
