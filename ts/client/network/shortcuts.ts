// Direct connections to the leaders of the shards in use, in addition to the client's main connection.
//
// They are only an optimization. Every node forwards requests, so a request without a leader connection uses the main
// one.
import type { Clock, Random, Timer } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { NumberMap } from '../../base/number-map.js';
import { decodeError, decodeLeader, type Leader } from '../../proto/control-frames.js';
import { DEFAULT_GROUP, FRAME, frameBody, readFrameHeader } from '../../proto/frame.js';
import { decodeReadHead } from '../../proto/read-batch.js';
import { Backoff } from '../backoff.js';
import { isEndpoint } from './endpoints.js';
import type { ReplicaSocket, SocketEvents } from './replica-socket.js';

export interface ShortcutsOptions {
  readonly clock: Clock;
  readonly random: Random;
  dial(address: string, events: SocketEvents): ReplicaSocket;
  /** Delivers a frame, which is valid only during the call. */
  onFrame(frame: Uint8Array): void;
  /** Reports requests that will receive no response, and may or may not have reached the node. */
  onLost(requests: readonly number[], reason: EraftError): void;
}

/** Leaders beyond this number are reached through the main connection. */
const NODES_MAX = 32;
/** A connection that is unused for this long is closed. */
const IDLE_MS = 30_000;
/** The backoff also delays the first attempt, because many clients learn of a new leader at the same time. */
const BACKOFF = { firstMs: 200, mostMs: 30_000 };

const DIRECT: ReadonlySet<number> = new Set([FRAME.write, FRAME.read, FRAME.watch]);

export class Shortcuts {
  readonly #options: ShortcutsOptions;
  /** The last known leader of each group. */
  readonly #leaders = new Map<number, Leader>();
  /** The connections, by address. */
  readonly #all = new Map<string, Shortcut>();
  /** The connection whose frame is being passed to `onFrame`, if any. */
  #heard: Shortcut | undefined;

  constructor(options: ShortcutsOptions) {
    this.#options = options;
  }

  /** Records the leader of a group. */
  lead(group: number, leader: Leader): void {
    if (isEndpoint(leader.address)) this.#leaders.set(group, leader);
    else this.#leaders.delete(group);
  }

  /**
   * Sends a write, watch or point read directly to its shard's leader. Requests that may use a read snapshot must use
   * the main connection, whose node holds the snapshot.
   *
   * @param mainNodeId - The id of the node at the other end of the main connection.
   * @returns False if the caller must send the frame over the main connection.
   */
  send(frame: Uint8Array, here: number | undefined): boolean {
    if (this.#leaders.size === 0) return false;
    const { kind, group, request } = readFrameHeader(frame);
    const leader = this.#leaders.get(group);
    if (leader === undefined || leader.id === here || !DIRECT.has(kind)) return false;
    if (kind === FRAME.read && decodeReadHead(frameBody(frame)).ofCut) return false;
    return this.#to(leader.address)?.send(frame, request) ?? false;
  }

  /**
   * Fails the connection whose frame is being dispatched.
   *
   * @returns False if that frame did not come from a leader connection.
   */
  fail(reason: EraftError): boolean {
    this.#heard?.fail(reason);
    return this.#heard !== undefined;
  }

  failAll(reason: EraftError): void {
    for (const shortcut of this.#all.values()) shortcut.fail(reason);
  }

  close(): void {
    for (const shortcut of this.#all.values()) shortcut.close();
    this.#all.clear();
    this.#leaders.clear();
  }

  #to(address: string): Shortcut | undefined {
    const known = this.#all.get(address);
    if (known !== undefined || this.#all.size >= NODES_MAX) return known;
    const take = (frame: Uint8Array, isLed: boolean): void => {
      if (!isLed) this.#leaders.delete(readFrameHeader(frame).group); // A later leader hint replaces this stale entry.
      this.#heard = shortcut;
      try {
        this.#options.onFrame(frame);
      } finally {
        this.#heard = undefined;
      }
    };
    const shortcut = new Shortcut(address, this.#options, take, () => this.#all.delete(address));
    this.#all.set(address, shortcut);
    return shortcut;
  }
}

/** @param isLeader - False if the node rejected the request because it does not lead the group. */
type Take = (frame: Uint8Array, isLed: boolean) => void;

/** A connection to one node. It is dialled on demand and closed when idle. */
class Shortcut {
  readonly #address: string;
  readonly #options: ShortcutsOptions;
  readonly #take: Take;
  readonly #onIdle: () => void;
  readonly #backoff: Backoff;
  readonly #unanswered = new NumberMap<true>();
  #socket: ReplicaSocket | undefined;
  #isUsed = true;
  #timer: Timer | undefined;

  constructor(address: string, options: ShortcutsOptions, take: Take, onIdle: () => void) {
    this.#address = address;
    this.#options = options;
    this.#take = take;
    this.#onIdle = onIdle;
    this.#backoff = new Backoff(options.clock, options.random, BACKOFF);
    this.#look();
  }

  /**
   * Sends the frame and returns true if the connection is ready. Otherwise returns false, and starts connecting if
   * necessary.
   */
  send(frame: Uint8Array, request: number): boolean {
    this.#isUsed = true;
    if (this.#backoff.waiting) return false;
    if (this.#socket === undefined) this.#backoff.wait(() => this.#dial());
    if (this.#socket?.welcome === undefined) return false;
    this.#unanswered.add(request, true);
    this.#socket.send(frame);
    return true;
  }

  fail(reason: EraftError): void {
    this.#socket?.fail(reason);
  }

  close(): void {
    this.#timer?.cancel();
    this.#backoff.cancel();
    this.#socket?.close();
  }

  #dial(): void {
    this.#socket = this.#options.dial(this.#address, {
      welcome: () => undefined,
      frame: (socket, frame) => {
        try {
          this.#onFrame(socket, frame);
        } catch (error) {
          if (!EraftError.is(error)) throw error;
          socket.fail(error);
        }
      },
      gone: (_, reason) => {
        this.#socket = undefined;
        const lost = this.#unanswered.entries().map(([request]) => request);
        this.#unanswered.clear();
        this.#options.onLost(lost, reason);
      },
    });
  }

  #onFrame(socket: ReplicaSocket, frame: Uint8Array): void {
    if (isAboutCluster(frame)) {
      // Only the main connection follows the meta group's leader. Here the frame matters only if this node was removed.
      if (decodeLeader(frameBody(frame)).removed === true)
        socket.fail(new EraftError('ERAFT_UNAVAILABLE', 'the node was removed from the cluster'));
      return;
    }
    const code = frame[0] === FRAME.error ? decodeError(frameBody(frame)).code : undefined;
    const isLed = code !== 'ERAFT_NOT_LEADER';
    this.#take(frame, isLed);
    if (socket !== this.#socket) return; // Delivering the frame failed this connection.
    this.#unanswered.remove(readFrameHeader(frame).request);
    // After an error, use the main connection for a while; its node may have newer routing information.
    if (code !== undefined && isLed) this.#backoff.wait(() => undefined);
  }

  #look(): void {
    this.#timer = this.#options.clock.after(IDLE_MS, () => {
      if (this.#isUsed || this.#unanswered.size > 0) {
        this.#isUsed = false;
        if (this.#socket !== undefined) this.#backoff.reset();
        this.#look();
      } else {
        this.close();
        this.#onIdle();
      }
    });
  }
}

/** Returns true if the frame announces the leader of the meta group. */
function isAboutCluster(frame: Uint8Array): boolean {
  return frame[0] === FRAME.leader && readFrameHeader(frame).group === DEFAULT_GROUP;
}
