// One client: requests are read, begun in order, and answered in order.
//
// SAFETY: a command sees what the commands before it on its connection have done, and nothing of those behind it.
// Claim:   also when the client does not wait for replies.
// Why:     a command begins only when all that is under way is in its lane. Writes to a shard keep their order by themselves. Reads
//          change nothing, and those of one lane begin in one turn, so that they share a view.
// Not:     writes to different shards that are under way together: others may see them in any order.
// Checked: test/redis/commands.test.ts
import type { Socket } from 'node:net';
import { MiB } from '../base/limits.js';
import { clientAt } from '../tls/identity.js';
import type { Lane } from './command.js';
import { answer, type Call, callOf, laneOf } from './dispatch.js';
import { errorReply, type Reply } from './replies.js';
import { RequestReader, weightOf } from './request-reader.js';
import { type Line, Session, type Shared } from './session.js';

/** Requests that wait, and as many that were begun and are not answered; their bytes together. */
const CALLS_MAX = 1_024;
const CALLS_BYTES_MAX = 4 * MiB;
/** Each may find a megabyte. */
const READS_MAX = 128;
/** With so much unread, nothing more is begun. Some clients send a whole pipeline before they read. */
const PAUSE_BYTES = 16 * MiB;
/** A subscriber that is so far behind is dropped. */
const SUBSCRIBER_BYTES_MAX = 32 * MiB;
/** For the last replies; and behind them, as closing while the client still sends could take them from it. */
const END_MS = 10_000;
const LINGER_MS = 1_000;

export class Connection implements Line {
  readonly address: string;
  readonly certificate: string | undefined;
  /** All that is in memory for it. */
  heldBytes = 0;
  isClosed = false;
  readonly #socket: Socket;
  readonly #shared: Shared;
  readonly #session: Session;
  readonly #onHeld: () => void;
  readonly #reader = new RequestReader();
  readonly #waiting: Call[] = [];
  /** In the order in which they are to be sent. */
  readonly #due: { reply: Reply | undefined }[] = [];
  #lane: Lane | undefined;
  #underWay = 0;
  #writesWaiting = 0;
  #callBytes = 0;
  #unreadBytes = 0;
  #readerBytes = 0;
  /** Set when nothing more is read: what is sent behind the last reply. */
  #farewell: Reply | undefined;
  #isEnding = false;
  #isWoken = false;

  /** @param onHeld - it holds more than before */
  constructor(socket: Socket, shared: Shared, onHeld: () => void) {
    this.certificate = clientAt(socket);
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
    if (this.#unreadBytes > SUBSCRIBER_BYTES_MAX) this.drop('it does not read its messages');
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
    this.#session.caller?.leave();
    this.#due.length = 0;
    this.#socket.destroy();
  }

  #destroyAfter(ms: number): void {
    const timer = this.#shared.clock.after(ms, () => this.destroy());
    this.#socket.once('close', () => timer.cancel());
  }

  /** Behind all answers that have come together. */
  #wake(): void {
    if (this.#isWoken) return;
    this.#isWoken = true;
    process.nextTick(() => {
      this.#isWoken = false;
      this.#work();
    });
  }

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

  /** @returns true: there is no room or time for more */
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

  /** The next place among the replies. @returns how to fill it */
  #place(): (reply: Reply) => void {
    const place: { reply: Reply | undefined } = { reply: undefined };
    this.#due.push(place);
    return (reply) => {
      place.reply = reply;
      this.#session.caller?.sent(reply.length);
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
    if (reply === undefined) this.#shared.logger.error('a Redis command has met a defect in eraft', { error });
    return reply ?? '-UNCERTAIN a defect in eraft: see the log of the node\r\n';
  }
}
