// Sends requests over a transport and matches responses to them by request id.
import { EraftError } from '../base/errors.js';
import { NumberMap } from '../base/number-map.js';
import { decodeError, decodeLeader } from '../proto/control-frames.js';
import { DEFAULT_GROUP, FRAME, frameBody, readFrameHeader, stampNeighbour, writeFrameHeader } from '../proto/frame.js';
import type { Link, LinkEvents, LinkLimits } from './link.js';

/**
 * Handles the response to one request. Exactly one of the three methods is called, unless the transport stays up and
 * the node never responds.
 */
export interface Awaiting {
  /** The frame kind of the expected response. */
  readonly answerKind: number;
  /**
   * Handles the response. `body` is valid only during the call. If it is malformed, the method must throw
   * ERAFT_BAD_REQUEST before it changes any state.
   */
  onAnswer(body: Uint8Array): void;
  onRefused(error: EraftError): void;
  /** Called if the connection was lost before the response arrived. */
  onLost(reason: EraftError): void;
}

/**
 * Receives changes of the transport's state. A lost connection is reported to each request's `ResponseHandler` instead.
 */
export interface ChannelUser {
  /** Called when requests may be sent, including retries of lost ones. */
  onUp(): void;
  onDenied?(reason: EraftError): void;
  onDisplaced?(reason: EraftError): void;
  onEnded(reason: EraftError): void;
}

const REQUEST_MAX = 0xffff_ffff;

/** The node's timeout is up to this much shorter than the caller's, so that the node's error arrives in time. */
const REASON_MS = 250;

/** Multiplexes all requests of a client over one transport, and passes leader hints from responses to the transport. */
export class Channel implements LinkEvents {
  readonly #link: Link;
  readonly #awaiting = new NumberMap<Awaiting>();
  #users: readonly ChannelUser[] = [];
  #request = 0;
  #up = false;
  #generation = 0;
  #limits: LinkLimits;
  #lastReason: EraftError | undefined;

  /** @param limits - Used until the transport connects and reports the node's limits. */
  constructor(link: Link, limits: LinkLimits) {
    this.#link = link;
    this.#limits = limits;
  }

  open(users: readonly ChannelUser[]): void {
    this.#users = users;
    this.#link.open(this);
  }

  get isUp(): boolean {
    return this.#up;
  }

  /**
   * Incremented on every new connection. State that belongs to a connection, such as a read snapshot, is lost when this
   * changes.
   */
  get generation(): number {
    return this.#generation;
  }

  get limits(): LinkLimits {
    return this.#limits;
  }

  /** The error with which the transport last went down. */
  get lastReason(): EraftError | undefined {
    return this.#lastReason;
  }

  /**
   * Assigns a request id, writes the frame header and sends the frame. The transport must be up. `handler` may be
   * called before this method returns.
   *
   * @param neighbour - The `Shard.neighbour` with which the request was routed. It lets any node reject the request if
   *   the shard has split since. Zero disables the check.
   */
  send(frame: Uint8Array, kind: number, group: number, deadlineMs: number, awaiting: Awaiting, neighbour = 0): void {
    do {
      this.#request = this.#request === REQUEST_MAX ? 1 : this.#request + 1;
    } while (this.#awaiting.has(this.#request));
    // Give the node a shorter timeout, so that it can report the cause while the caller is still waiting.
    const patienceMs = deadlineMs - Math.min(deadlineMs / 10, REASON_MS);
    const stamped = Math.max(1, Math.min(Math.ceil(patienceMs), REQUEST_MAX));
    writeFrameHeader(frame, 0, kind, group, this.#request, stamped);
    stampNeighbour(frame, neighbour);
    this.#awaiting.add(this.#request, awaiting);
    this.#link.send(frame);
  }

  /** See `ClientTransport.pinConnection`. */
  stay(): () => void {
    return this.#link.stay();
  }

  /** Disconnects from a node that has failed or violated the protocol. */
  fail(reason: EraftError): void {
    this.#link.fail(reason);
  }

  close(): void {
    this.#up = false;
    this.#awaiting.clear();
    this.#link.close();
  }

  up(limits: LinkLimits): void {
    this.#up = true;
    this.#generation++;
    this.#limits = limits;
    for (const user of this.#users) user.onUp();
  }

  down(reason: EraftError): void {
    this.#up = false;
    this.#lastReason = reason;
    const lost = this.#awaiting.entries();
    this.#awaiting.clear();
    for (const [, awaiting] of lost) awaiting.onLost(reason);
  }

  lost(requests: readonly number[], reason: EraftError): void {
    if (requests.length === 0) return;
    for (const request of requests) this.#awaiting.remove(request)?.onLost(reason);
    if (this.#up) for (const user of this.#users) user.onUp();
  }

  denied(reason: EraftError): void {
    for (const user of this.#users) user.onDenied?.(reason);
  }

  displaced(reason: EraftError): void {
    for (const user of this.#users) user.onDisplaced?.(reason);
  }

  ended(reason: EraftError): void {
    this.down(reason);
    for (const user of this.#users) user.onEnded(reason);
  }

  frame(frame: Uint8Array): void {
    try {
      this.#take(frame);
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      this.#link.fail(error);
    }
  }

  #take(frame: Uint8Array): void {
    const { kind, group, request } = readFrameHeader(frame);
    if (kind === FRAME.leader) {
      const leader = decodeLeader(frameBody(frame));
      if (group !== DEFAULT_GROUP) {
        this.#link.lead(group, leader);
        return;
      }
      this.#link.learn(leader.endpoints, leader.id !== 0);
      if (leader.id === 0) this.#link.leaderless();
      else this.#link.follow(leader);
      return;
    }
    const awaiting = this.#awaiting.get(request);
    if (kind === FRAME.error) {
      const error = decodeError(frameBody(frame));
      if (request === 0) throw error;
      this.#awaiting.remove(request);
      awaiting?.onRefused(error);
      if (error.leader === undefined) return;
      if (group === DEFAULT_GROUP) this.#link.follow(error.leader);
      else this.#link.lead(group, error.leader);
    } else if (awaiting !== undefined) {
      if (kind !== awaiting.answerKind) {
        throw new EraftError(
          'ERAFT_BAD_REQUEST',
          `protocol violation: the node responded with frame kind ${kind} instead of ${awaiting.answerKind}`,
        );
      }
      // If this throws, the handler is still registered, so `onDown` reports the request as lost.
      awaiting.onAnswer(frameBody(frame));
      this.#awaiting.remove(request);
    }
  }
}

/** Returns true if the node has failed or is shutting down, so that another node may succeed. */
export function isAboutReplica(error: EraftError): boolean {
  return error.code === 'ERAFT_FAILED' || error.code === 'ERAFT_CLOSED';
}

/** Returns a handler that discards the response. */
export function deafTo(answerKind: number): Awaiting {
  return { answerKind, onAnswer: () => undefined, onRefused: () => undefined, onLost: () => undefined };
}
