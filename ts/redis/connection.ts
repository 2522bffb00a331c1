// One Redis client's connection. Requests are parsed, started and answered in the order in which they arrive.
//
// SAFETY: pipelined commands take effect in order.
// Claim:   a command sees the effects of all earlier commands on its connection and of no later ones, even if the
//          client does not wait for replies.
// Why:     a command starts only if all commands in flight have its ordering class. The write path keeps writes to one
//          shard in order. Reads change nothing, and concurrent reads start in the same turn, so they see the same
//          state.
// Limit:   other clients may observe concurrent writes to different shards in any order.
// Tested:  test/redis/commands.test.ts
import type { Socket } from 'node:net';
import { MiB } from '../base/limits.js';
import { authenticatedClientName } from '../tls/identity.js';
import type { Lane } from './command.js';
import { answer, type Call, callOf, laneOf } from './dispatch.js';
import { errorReply, type Reply } from './replies.js';
import { RequestReader, weightOf } from './request-reader.js';
import { type Line, Session, type Shared } from './session.js';

/**
 * The count limits queued commands and unsent replies separately. The byte limit covers queued and running commands
 * together.
 */
const CALLS_MAX = 1_024;
const CALLS_BYTES_MAX = 4 * MiB;
/** Limited, because each read can return a megabyte. */
const READS_MAX = 128;
/**
 * No command is started while this many reply bytes are unread. It is large, because some clients send a whole pipeline
 * before they read.
 */
const PAUSE_BYTES = 16 * MiB;
/** A subscriber with more unread bytes than this is disconnected. */
const SUBSCRIBER_BYTES_MAX = 32 * MiB;
/** The time allowed for sending the last replies when the connection is closing. */
const END_MS = 10_000;
/**
 * The socket stays open this long after the last reply. Closing it while the client is still sending could discard that
 * reply.
 */
const LINGER_MS = 1_000;

export class Connection implements Line {
  readonly address: string;
  readonly certificate: string | undefined;
  /** The memory that this connection's requests, replies and subscriptions use. */
  heldBytes = 0;
  isClosed = false;
  readonly #socket: Socket;
  readonly #shared: Shared;
  readonly #session: Session;
  readonly #onHeld: () => void;
  readonly #reader = new RequestReader();
  readonly #waiting: Call[] = [];
  /** One slot per reply, in sending order. A slot is empty until its command completes. */
  readonly #due: { reply: Reply | undefined }[] = [];
  #lane: Lane | undefined;
  #underWay = 0;
  #writesWaiting = 0;
  #callBytes = 0;
  #unreadBytes = 0;
  #readerBytes = 0;
  /**
   * Set once no more requests are read. It is sent after the last reply, and is an empty string unless the client
   * violated the protocol.
   */
  #farewell: Reply | undefined;
  #isEnding = false;
  #isWoken = false;

  /** @param onMemoryGrowth - Called whenever `memoryBytes` increases. */
  constructor(socket: Socket, shared: Shared, onHeld: () => void) {
    this.certificate = authenticatedClientName(socket);
    this.address = `${socket.remoteAddress}:${socket.remotePort}`;
    this.#socket = socket;
    this.#shared = shared;
    this.#onHeld = onHeld;
    this.#session = new Session(shared, this, ++shared.counts.opened);
    shared.sessions.add(this.#session);
    socket.on('data', (chunk) => {
      if (this.#session.caller === undefined) shared.strangers.heard(this, chunk.length);
      if (this.#farewell === undefined) this.#reader.take(chunk);
      this.#work();
    });
    socket.on('end', () => this.#wake());
    socket.on('close', () => this.destroy());
  }

  push(message: Reply): void {
    if (this.#isEnding) return;
    if (this.#unreadBytes > SUBSCRIBER_BYTES_MAX) this.drop('the subscriber is not reading its messages');
    else this.#place()(message);
  }

  hold(bytes: number): void {
    if (this.isClosed) return;
    this.heldBytes += bytes;
    this.#shared.counts.heldBytes += bytes;
    if (bytes > 0) this.#onHeld();
  }

  end(): void {
    if (this.#isEnding) return;
    this.#isEnding = true;
    this.#farewell ??= '';
    this.#destroyAfter(END_MS);
    this.#wake();
  }

  drop(why: string): void {
    this.#shared.counts.dropped++;
    this.#shared.logger.warn(`closing the connection of a Redis client: ${why}`, {
      client: this.address,
      bytes: this.heldBytes,
    });
    this.destroy();
  }

  destroy(): void {
    if (this.isClosed) return;
    this.hold(-this.heldBytes);
    this.isClosed = true;
    this.#isEnding = true;
    this.#shared.broker.leaveAll(this.#session);
    this.#shared.sessions.delete(this.#session);
    this.#shared.strangers.delete(this);
    this.#session.caller?.close();
    this.#due.length = 0;
    this.#socket.destroy();
  }

  #destroyAfter(ms: number): void {
    const timer = this.#shared.clock.after(ms, () => this.destroy());
    this.#socket.once('close', () => timer.cancel());
  }

  /** Runs `#pump` on the next tick, so that replies which complete together are sent in one write. */
  #wake(): void {
    if (this.#isWoken) return;
    this.#isWoken = true;
    process.nextTick(() => {
      this.#isWoken = false;
      this.#work();
    });
  }

  /** Makes all possible progress: sends replies, parses requests, starts commands, and finally closes the socket. */
  readonly #work = (): void => {
    if (this.isClosed || this.#socket.writableEnded) return;
    this.#send();
    const isFull = this.#read();
    this.#begin();
    const mustWait = (isFull || this.#waiting.length > 0) && this.#shared.pace.isSpent;
    if (mustWait) this.#shared.pace.later(this.#work);
    if (isFull) this.#socket.pause();
    else this.#socket.resume();
    const isOver = this.#isEnding || (this.#farewell !== undefined && this.#waiting.length === 0);
    if (!isOver || this.#due.length > 0 || this.#unreadBytes > 0 || this.isClosed) return;
    this.#isEnding = true;
    this.#destroyAfter(LINGER_MS);
    this.#socket.end(this.#farewell ?? '', 'latin1');
  };

  /**
   * Parses buffered requests into the queue. Returns true if it stopped because the queue is full or the time slice is
   * used up.
   */
  #read(): boolean {
    try {
      while (this.#farewell === undefined) {
        if (this.#waiting.length >= CALLS_MAX || this.#callBytes >= CALLS_BYTES_MAX) return true;
        if (this.#reader.heldBytes > 0 && this.#shared.pace.isSpent) return true;
        const words = this.#reader.next();
        if (words === undefined) break;
        const call = callOf(words);
        this.#waiting.push(call);
        if (call.command?.lane === 'write') this.#writesWaiting++;
        this.#holdCall(weightOf(words));
      }
      if (this.#socket.readableEnded) this.#farewell ??= '';
    } catch (error) {
      this.#farewell = this.#replyTo(error);
    } finally {
      this.hold(this.#reader.heldBytes - this.#readerBytes);
      this.#readerBytes = this.#reader.heldBytes;
    }
    return false;
  }

  /** Starts queued commands in order, until one of them has to wait. */
  #begin(): void {
    if (this.#lane === 'read' || this.#shared.pace.isSpent) return;
    let begun = 0;
    for (const call of this.#waiting) {
      if (this.#isEnding || this.#due.length >= CALLS_MAX || this.#unreadBytes >= PAUSE_BYTES) break;
      const lane = laneOf(this.#session, call, this.#lane === 'write' && this.#writesWaiting > 0);
      if (!this.#admits(lane)) break;
      if (call.command?.lane === 'write') this.#writesWaiting--;
      this.#run(call, lane);
      begun++;
      if (this.#shared.pace.isSpent) break;
    }
    this.#waiting.splice(0, begun);
  }

  #admits(lane: Lane | undefined): boolean {
    if (this.#lane === undefined) return true;
    if (this.#lane === 'alone' || (this.#lane === 'read' && this.#underWay >= READS_MAX)) return false;
    return lane === undefined ? this.#lane !== 'subscribe' : lane === this.#lane;
  }

  #run(call: Call, lane: Lane | undefined): void {
    const fill = this.#place();
    const done = (reply: Reply): void => {
      if (lane !== undefined && --this.#underWay === 0) this.#lane = undefined;
      if (reply.startsWith('-')) this.#shared.counts.errors++;
      this.#holdCall(-weightOf(call.words));
      fill(reply);
    };
    this.#shared.counts.commands++;
    if (lane !== undefined) {
      this.#lane = lane;
      this.#underWay++;
    }
    try {
      const reply = answer(this.#session, call, lane);
      if (typeof reply === 'string') done(reply);
      else reply.then(done, (error) => done(this.#replyTo(error)));
    } catch (error) {
      done(this.#replyTo(error));
    }
  }

  /** Reserves the next position in the reply order, and returns a function that fills it. */
  #place(): (reply: Reply) => void {
    const place: { reply: Reply | undefined } = { reply: undefined };
    this.#due.push(place);
    return (reply) => {
      place.reply = reply;
      this.#session.caller?.recordBytesSent(reply.length);
      this.#unreadBytes += reply.length;
      this.hold(reply.length);
      this.#wake();
    };
  }

  #send(): void {
    let [text, count] = ['', 0];
    for (const { reply } of this.#due) {
      if (reply === undefined || text.length > PAUSE_BYTES) break;
      text += reply;
      count++;
    }
    if (count === 0) return;
    this.#due.splice(0, count);
    const bytes = text.length;
    this.#socket.write(text, 'latin1', () => {
      const wasPaused = this.#unreadBytes >= PAUSE_BYTES;
      this.#unreadBytes -= bytes;
      this.hold(-bytes);
      if (wasPaused || this.#farewell !== undefined) this.#wake();
    });
  }

  #holdCall(bytes: number): void {
    this.#callBytes += bytes;
    this.hold(bytes);
  }

  #replyTo(error: unknown): Reply {
    const reply = errorReply(error);
    if (reply === undefined) this.#shared.logger.error('internal error in a Redis command', { error });
    return reply ?? '-UNCERTAIN internal error in eraft; see the log of this node\r\n';
  }
}
