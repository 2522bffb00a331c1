// The owner of a shared directory. It serves the requests of the IPC clients, and sends them the node's status.
import type { Socket } from 'node:net';
import { isDeepStrictEqual } from 'node:util';
import { EraftError } from '../../base/errors.js';
import { MiB } from '../../base/limits.js';
import type { SendCapacity } from '../../base/room.js';
import { type Caller, OBSERVE } from '../../kv/access/access.js';
import { framePermissions } from '../../kv/access/frame-needs.js';
import type { KvNode } from '../../kv/replica.js';
import type { Requester } from '../../kv/requester.js';
import { encodeError } from '../../proto/control-frames.js';
import { PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, readFrameHeader } from '../../proto/frame.js';
import { type News, type Note, Pipe, type Refusal } from './pipe.js';
import { listenIn } from './socket-file.js';

/**
 * Limits on a client's unread responses. Above the first its requests are paused, and above the second it is
 * disconnected.
 */
const PAUSE_BYTES = 4 * MiB;
const UNREAD_BYTES_MAX = 64 * MiB;
const VISITORS_MAX = 4_096;

export class Holder {
  readonly node: KvNode;
  readonly #onNote: (note: Note) => void;
  readonly #visitors = new Set<Visitor>();
  #note: Note;
  #term: number;
  #stopListening: (() => Promise<void>) | undefined;

  /** @param onMessage - Receives the same status messages as the IPC clients, for the Store in this process. */
  constructor(node: KvNode, onNote: (note: Note) => void) {
    this.node = node;
    this.#onNote = onNote;
    this.#term = node.service.status().term ?? 0;
    this.#note = this.#news();
    const look = (): void => this.#tell(this.#news());
    node.events.on('state', (_role, term) => {
      this.#term = term;
      look();
    });
    node.events.on('failed', (error) => {
      look();
      this.#tell({ what: 'end', error: refusalOf(error) });
    });
    node.service.onLeaderReachability(look);
    node.service.whenFormed(look);
  }

  /** Starts accepting IPC clients. @throws EraftError ERAFT_IO */
  async listen(dir: string): Promise<void> {
    this.#stopListening = await listenIn(dir, (socket) => this.#welcome(socket));
    this.#onNote(this.#note);
  }

  /**
   * Closes the node without sending its shutdown errors to the IPC clients. They are disconnected once the directory is
   * unlocked, and resend their requests to the next owner.
   */
  async close(): Promise<void> {
    await this.node.transferLeadership();
    await this.#stopListening?.();
    for (const visitor of this.#visitors) visitor.alive = false;
    try {
      await this.node.close({ transferLeadership: false });
    } finally {
      for (const visitor of this.#visitors) visitor.pipe.close();
    }
  }

  #welcome(socket: Socket): void {
    const visitor = new Visitor(socket, this.node, () => this.#visitors.delete(visitor));
    if (this.#visitors.add(visitor).size > VISITORS_MAX) visitor.pipe.close();
    else visitor.tell(this.#note);
  }

  #news(): Note {
    const { nodeId, clusterId, leader, role, canReachLeader } = this.node.service;
    const news: News = { nodeId, clusterId, leader, role, term: this.#term, isReady: canReachLeader && clusterId !== '' };
    return { what: 'news', news, versions: [PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX] };
  }

  #tell(note: Note): void {
    if (this.#note.what === 'end' || isDeepStrictEqual(note, this.#note)) return;
    this.#note = note;
    for (const visitor of this.#visitors) visitor.tell(note);
    if (this.#stopListening !== undefined) this.#onNote(note);
  }
}

/** The owner's side of the connection to one IPC client. */
class Visitor implements Requester {
  alive = true;
  readonly pipe: Pipe;
  readonly #socket: Socket;
  readonly #node: KvNode;
  readonly #caller: Caller | undefined;

  constructor(socket: Socket, node: KvNode, onGone: () => void) {
    this.#socket = socket;
    this.#node = node;
    this.pipe = new Pipe(socket, {
      frame: (frame) => this.#take(frame),
      note: (note) => this.#answer(note),
      closed: () => {
        this.alive = false;
        onGone();
      },
    });
    socket.on('drain', () => {
      socket.resume();
      if (this.alive) node.service.resumeReads();
    });
    const caller = node.service.access.authenticate({ protocol: 'shared', socket: {} });
    if (EraftError.is(caller)) {
      this.tell({ what: 'end', error: refusalOf(caller) });
      socket.end();
    } else this.#caller = caller;
  }

  get sendCapacity(): SendCapacity {
    return this.#socket.writableLength < PAUSE_BYTES ? 'any' : 'none';
  }

  reply(frame: Uint8Array): void {
    if (this.alive) this.pipe.send(frame);
    this.#holdBack();
  }

  tell(note: Note): void {
    if (this.alive) this.pipe.tell(note);
    this.#holdBack();
  }

  #holdBack(): void {
    if (this.#socket.writableLength > UNREAD_BYTES_MAX) this.pipe.close();
    else if (this.sendCapacity === 'none') this.#socket.pause();
  }

  #take(frame: Uint8Array): void {
    if (!this.alive || this.#caller === undefined) return;
    const { group, request } = readFrameHeader(frame);
    const refusal = this.#caller.authorize(framePermissions, frame);
    if (refusal === undefined) this.#node.service.handle(frame, this);
    else this.reply(encodeError(refusal, group, request));
  }

  #answer(note: Note): void {
    if (note.what !== 'measure' || this.#caller === undefined) return;
    const refusal = this.#caller.authorize(() => [OBSERVE], note);
    if (refusal === undefined) this.tell({ what: 'metrics', metrics: this.#node.metrics() });
    else this.tell({ what: 'refused', error: refusalOf(refusal) });
  }
}

function refusalOf({ code, message }: EraftError): Refusal {
  return { code, message };
}
