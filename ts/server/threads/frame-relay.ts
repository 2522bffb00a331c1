// Carries the requests of a listener thread's connections to the Raft thread, and their responses back.
import { EraftError } from '../../base/errors.js';
import type { SendCapacity } from '../../base/send-capacity.js';
import { setImmediate } from '../../base/timers.js';
import { ADMIN } from '../../kv/auth/access-control.js';
import type { Requester } from '../../kv/requester.js';
import { encodeError } from '../../proto/connection-frames.js';
import { FRAME, readFrameHeader } from '../../proto/frame.js';
import type { ThreadLink } from '../../threads/link.js';
import { DEFAULT_SERVER_LIMITS } from '../limits.js';
import { END_OF_CONNECTION, type ListenerThreadData, type RaftThreadMethods, SEND_CAPACITIES } from './protocol.js';

/** The limit on unread messages: two for each socket that a server allows by default, to open and to make a call. */
const BACKLOG_MESSAGES_MAX = 2 * DEFAULT_SERVER_LIMITS.socketsMax;

interface Connection {
  readonly id: number;
  readonly requester: Requester;
  /** What the Raft thread knows about the requester. */
  reportedCapacity: SendCapacity | undefined;
}

export class FrameRelay {
  readonly #link: ThreadLink<RaftThreadMethods>;
  readonly #data: ListenerThreadData;
  readonly #poolCapacity: () => SendCapacity;
  readonly #byRequester = new Map<Requester, Connection>();
  readonly #byId = new Map<number, Connection>();
  /** The connections that cannot accept every response, as far as the Raft thread knows. */
  readonly #constrained = new Set<Connection>();
  #lastId = 0;
  #isResumeScheduled = false;

  /** @param poolCapacity - Returns what the thread's pool of responses can accept. */
  constructor(link: ThreadLink<RaftThreadMethods>, data: ListenerThreadData, poolCapacity: () => SendCapacity) {
    this.#link = link;
    this.#data = data;
    this.#poolCapacity = poolCapacity;
  }

  /**
   * True while the Raft thread has too much unread input. A listener's own limits do not bound that input,
   * because a request stops counting towards them when its client leaves.
   */
  get isBacklogged(): boolean {
    const { bytesInFlightTotalMax, redisBytesTotalMax } = this.#data.limits;
    const { unreadBytes, unreadMessages } = this.#link;
    return unreadBytes >= bytesInFlightTotalMax + redisBytesTotalMax || unreadMessages >= BACKLOG_MESSAGES_MAX;
  }

  send(frame: Uint8Array, requester: Requester): void {
    // A cancellation cannot be rejected, because it has no response of its own.
    if (frame[0] !== FRAME.cancelWatch && this.isBacklogged) {
      const { group, request } = readFrameHeader(frame);
      const message = "this node's Raft thread has not yet read earlier requests; retry later";
      requester.reply(encodeError(new EraftError('ERAFT_OVERLOADED', message), group, request));
    } else if (requester.alive) {
      const connection = this.#byRequester.get(requester) ?? this.#open(requester);
      this.#reportCapacity(connection);
      this.#link.sendFrame(connection.id, frame);
    }
  }

  release(requester: Requester): void {
    const connection = this.#byRequester.get(requester);
    if (connection === undefined) return;
    this.#byRequester.delete(requester);
    this.#byId.delete(connection.id);
    this.#constrained.delete(connection);
    this.#link.sendFrame(connection.id, END_OF_CONNECTION);
  }

  onResponse(connectionId: number, frame: Uint8Array): void {
    const connection = this.#byId.get(connectionId);
    if (connection?.requester.alive) connection.requester.reply(frame);
    // The reply may have ended the connection.
    if (connection !== undefined && this.#byId.has(connectionId)) this.#reportCapacity(connection);
  }

  /** Shows the Raft thread what this thread's pool of responses can accept. Called after each batch of responses. */
  publishPoolCapacity(): void {
    const index = SEND_CAPACITIES.indexOf(this.#poolCapacity());
    const previousIndex = Atomics.exchange(this.#data.sendCapacity, 0, index);
    const hasGrown = index < previousIndex; // `SEND_CAPACITIES` begins with the largest
    if (hasGrown) this.#link.notifyLatest('resume', 'resumeReads');
  }

  /** Called whenever a client has read responses. */
  onResponsesRead(): void {
    const published = SEND_CAPACITIES[Atomics.load(this.#data.sendCapacity, 0)];
    const isConstrained = this.#constrained.size > 0 || published !== 'any';
    if (!isConstrained || this.#isResumeScheduled) return;
    this.#isResumeScheduled = true;
    setImmediate(() => {
      this.#isResumeScheduled = false;
      this.publishPoolCapacity();
      for (const connection of this.#constrained) this.#reportCapacity(connection);
    });
  }

  #open(requester: Requester): Connection {
    do this.#lastId = (this.#lastId + 1) >>> 0;
    while (this.#byId.has(this.#lastId));
    const { caller, isShared = false, user, sendCapacity } = requester;
    const connection = { id: this.#lastId, requester, reportedCapacity: sendCapacity };
    this.#byRequester.set(requester, connection);
    this.#byId.set(connection.id, connection);
    if (sendCapacity !== undefined && sendCapacity !== 'any') this.#constrained.add(connection);
    const login = caller && { ...caller.login, isAdmin: caller.isPermitted(ADMIN) };
    this.#link.notify('open', connection.id, { login, isShared, user, sendCapacity });
    return connection;
  }

  #reportCapacity(connection: Connection): void {
    const { sendCapacity } = connection.requester;
    if (sendCapacity === undefined || sendCapacity === connection.reportedCapacity) return;
    connection.reportedCapacity = sendCapacity;
    if (sendCapacity === 'any') this.#constrained.delete(connection);
    else this.#constrained.add(connection);
    this.#link.notify('setSendCapacity', connection.id, sendCapacity);
  }
}
