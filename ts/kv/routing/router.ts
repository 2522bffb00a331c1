import { EraftError, type ErrorCode } from '../../base/errors.js';
import { InvariantError } from '../../base/invariant.js';
import { LIMITS } from '../../base/limits.js';
import { decodeBatchKind } from '../../proto/command-batch.js';
import { encodeError } from '../../proto/connection-frames.js';
import {
  FRAME,
  type FrameHeader,
  frameBody,
  META_GROUP,
  readFrameHeader,
  readNeighbor,
  readRequestId,
} from '../../proto/frame.js';
import { malformed } from '../../proto/table-reader.js';
import type { NodeId } from '../../transport/address.js';
import { withSessionOwner } from '../auth/session-owner.js';
import type { NodeDeps } from '../node-deps.js';
import { asEraftError, PendingRequest, type Rejector } from '../pending-request.js';
import type { Requester } from '../requester.js';
import { CancellableWatches } from '../watch/cancellable-watches.js';
import { DeadlineWheel } from './deadline-wheel.js';
import type { Forwarder } from './forwarder.js';
import type { LeaderTracker } from './leader-tracker.js';

/**
 * Serves or passes on a request. `frame` is valid only during the call. An exception becomes the error response, and a
 * failed assertion also stops the node.
 */
export type FrameHandler = (frame: Uint8Array, pending: PendingRequest) => void;

/**
 * Serves a read or write that needs no `PendingRequest`, and returns true. If the handler returns false or throws, the
 * router is still responsible for the response.
 */
export type PlainRequestHandler = (
  frame: Uint8Array,
  header: FrameHeader,
  from: Requester,
  deadline: number,
  mustNotForward: boolean,
) => boolean;

/** The frame kinds that a relay treats as administrative requests. */
const ADMIN_FRAME_KINDS: ReadonlySet<number> = new Set([
  FRAME.hello,
  FRAME.status,
  FRAME.members,
  FRAME.shards,
  FRAME.placement,
  FRAME.compact,
  FRAME.users,
]);

/** A frame that is shorter than this has no complete request id. */
const REQUEST_ID_END_OFFSET = 12;
const DEADLINE_MS_DEFAULT = 5_000;
const DEADLINE_MS_MAX = 600_000;

interface RouterDeps extends NodeDeps<'cluster' | 'clock' | 'counters'> {
  readonly leaders: LeaderTracker;
  readonly forwarder: Forwarder;
  readonly tryPlainRequest: PlainRequestHandler;
  /** Sees each request once, before it is routed, unless it is plain or a peer has forwarded it. */
  readonly onRequest: FrameHandler;
  /** Receives the `cancelWatch` frames of this node's listeners, which also cancel writes that wait for a leader. */
  readonly onCancel: (requester: Requester, requestId: number) => void;
  /** Stops the node, because an assertion has failed in a handler. */
  readonly fail: (error: InvariantError) => void;
}

/**
 * The entry point of every request: from clients, from forwarding peers, and from this node itself. Gives the request a
 * deadline, and passes it to the handler that is registered for its frame kind.
 */
export class Router implements Rejector {
  readonly #deps: RouterDeps;
  /** Indexed by frame kind. */
  readonly #handlers: (FrameHandler | undefined)[] = [];
  readonly #deadlines: DeadlineWheel;
  readonly #directRequesters = new WeakSet<Requester>();
  readonly #watches = new CancellableWatches();
  #makeClosedError: ((inDoubt: boolean) => EraftError) | null = null;

  constructor(deps: RouterDeps) {
    this.#deps = deps;
    this.#deadlines = new DeadlineWheel(deps.clock.now());
  }

  register(kind: number, handler: FrameHandler): void {
    this.#handlers[kind] = handler;
  }

  /** Handles a frame from a client or from this node. Only nodes may send transaction steps. */
  handle(received: Uint8Array, requester: Requester): void {
    const isDirect = this.#directRequesters.has(requester);
    let frame = received;
    let header: FrameHeader;
    try {
      header = readValidHeader(frame);
      if (header.kind === FRAME.write) frame = withSessionOwner(frame, requester);
      if (this.#tryPlainRequest(frame, header, requester, header.deadlineMs, isDirect)) return;
      if (header.kind === FRAME.write && !requester.isInternal && decodeBatchKind(frameBody(frame)) === 'txnStep')
        throw malformed('a transaction step, which only nodes may send');
    } catch (error) {
      const requestId = frame.length >= REQUEST_ID_END_OFFSET ? readRequestId(frame) : 0;
      requester.reply(encodeError(asEraftError(error), META_GROUP, requestId));
      return;
    }
    this.#accept(frame, header, requester, header.deadlineMs, /* mustNotForward */ isDirect);
  }

  /** Handles a frame that a peer has forwarded, because it expects this node or else `relayTo` to be the leader. */
  handleForwarded(
    frame: Uint8Array,
    requester: Requester,
    deadlineMs: number | undefined,
    relayTo: NodeId | undefined,
  ): void {
    if (frame[0] !== FRAME.status) this.#deps.counters.forwardsReceived++;
    const header = readFrameHeader(frame);
    if (relayTo !== undefined) this.#relay(frame, requester, relayTo, deadlineMs);
    else if (!this.#tryPlainRequest(frame, header, requester, deadlineMs, /* mustNotForward */ true))
      this.#accept(frame, header, requester, deadlineMs, /* mustNotForward */ true);
  }

  /** Returns false if the frame is not a plain read or write, and so needs a `PendingRequest`. */
  #tryPlainRequest(
    frame: Uint8Array,
    header: FrameHeader,
    from: Requester,
    deadlineMs: number | undefined,
    mustNotForward: boolean,
  ): boolean {
    if ((header.kind !== FRAME.write && header.kind !== FRAME.read) || this.isClosed) return false;
    if (this.#deps.cluster.shardMap.hasSplit(header.group, readNeighbor(frame))) return false;
    try {
      return this.#deps.tryPlainRequest(frame, header, from, this.#deadlineAfter(deadlineMs), mustNotForward);
    } catch (error) {
      this.#onHandlerException(error, this.#createPending(from, header, deadlineMs));
      return true;
    }
  }

  /** Marks a client that connects to leaders directly. Its requests are rejected instead of forwarded. */
  markDirect(requester: Requester): void {
    this.#directRequesters.add(requester);
  }

  /** Passes a peer's request on to node `to`, which that peer cannot reach, and returns the response. */
  #relay(frame: Uint8Array, requester: Requester, to: NodeId, deadlineMs: number | undefined): void {
    const { forwarder, cluster } = this.#deps;
    const pending = this.#createPending(requester, readFrameHeader(frame), deadlineMs);
    pending.mustNotForward = true;
    // The body is not decoded here, so any administrative request counts as a change whose outcome can be unknown.
    pending.isAdminChange = ADMIN_FRAME_KINDS.has(pending.kind);
    if (forwarder.forward(frame, pending, to)) return;
    const message = `node ${to} is unreachable, also through node ${cluster.nodeId}`;
    pending.reject(new EraftError('ERAFT_UNAVAILABLE', message));
  }

  /** Sends a request of this node to a peer. Returns false if the peer is unreachable. */
  sendToPeer(frame: Uint8Array, requester: Requester, to: NodeId, timeoutMs: number): boolean {
    return this.#deps.forwarder.forward(frame, this.#createPending(requester, readFrameHeader(frame), timeoutMs), to);
  }

  /** Passes a request that has been accepted to its handler. */
  route(frame: Uint8Array, pending: PendingRequest): void {
    try {
      this.assertOpen();
      if (this.rejectIfStaleRoute(frame, pending)) return;
      const handler = this.#handlers[pending.kind];
      if (handler === undefined) throw malformed(`frame kind ${pending.kind}`);
      handler(frame, pending);
    } catch (error) {
      this.#onHandlerException(error, pending);
    }
  }

  /** After a failed assertion, stopping the node rejects all requests, each with the outcome that it may have. */
  #onHandlerException(error: unknown, pending: PendingRequest): void {
    if (error instanceof InvariantError) this.#deps.fail(error);
    pending.reject(asEraftError(error));
  }

  /**
   * Rejects a request whose shard has split since the sender read its shard map, and returns whether it did. The frame
   * carries the id of the shard that follows the target in key order (the neighbor), according to the sender's map. A
   * split inserts a new shard there, so this node's map then shows a different neighbor.
   *
   * SAFETY: the request is rejected without consulting the log.
   * Claim:   a request does not wait for a group that has lost its quorum when its keys have moved to a healthy group.
   * Why:     every node makes this check, when the request arrives and repeatedly while it is queued. A node that
   *          rejects the request has a newer shard map to give to the sender.
   * Limits:  passing this check does not prove that the shard owns the keys, which is checked again on execution. A
   *          rejection does not prove that an earlier attempt of the same write had no effect. So a client that retries
   *          a write with an unknown outcome omits the neighbor, which skips this check.
   * Tested:  test/unit/scenarios/shards/stale-shard-map.test.ts
   */
  rejectIfStaleRoute(frame: Uint8Array, pending: PendingRequest): boolean {
    if (!this.#deps.cluster.shardMap.hasSplit(pending.group, readNeighbor(frame))) return false;
    const message = `shard ${pending.group} has been split. Refresh the shard map`;
    pending.reject(new EraftError('ERAFT_WRONG_SHARD', message));
    return true;
  }

  countRejection(code: ErrorCode): void {
    const { rejected } = this.#deps.counters;
    rejected[code] = (rejected[code] ?? 0) + 1;
  }

  notLeaderError(group: number): EraftError {
    return this.#deps.leaders.notLeaderError(group);
  }

  /** Routes a request again after it has waited, for example for a lock or for an entry to be applied. */
  reroute(frame: Uint8Array, pending: PendingRequest): void {
    pending.timeoutReason = null;
    pending.releaseCharge();
    if (!pending.releaseIfAbandoned()) this.route(frame, pending);
  }

  /** Fails the requests whose deadline has passed. */
  tick(now: number): void {
    this.#deadlines.advance(now, (pending) => pending.expire(this.#deps.leaders.explainNoLeader(pending.group)));
  }

  /** Rejects all future requests with the error that `makeError` returns. */
  close(makeError: (inDoubt: boolean) => EraftError): void {
    this.#makeClosedError = makeError;
  }

  /** Fails all requests that are still pending. `inDoubt` is true for a request that may have been applied. */
  failAll(makeError: (inDoubt: boolean) => EraftError): void {
    this.#deadlines.failAll(makeError);
  }

  get needsTicks(): boolean {
    return !this.#deadlines.isIdle;
  }

  get isClosed(): boolean {
    return this.#makeClosedError !== null;
  }

  /** @throws EraftError if the router is closed. */
  assertOpen(): void {
    if (this.#makeClosedError !== null) throw this.#makeClosedError(/* inDoubt */ false);
  }

  #accept(
    frame: Uint8Array,
    header: FrameHeader,
    from: Requester,
    deadlineMs: number | undefined,
    mustNotForward: boolean,
  ): void {
    if (header.kind === FRAME.cancelWatch) {
      this.#watches.cancel(from, header.request);
      if (from.isShared) this.#deps.onCancel(from, header.request);
      return;
    }
    const pending = this.#createPending(from, header, deadlineMs);
    pending.mustNotForward = mustNotForward;
    try {
      if (from.forwardId === undefined) this.#deps.onRequest(frame, pending);
    } catch (error) {
      this.#onHandlerException(error, pending);
      return;
    }
    this.route(frame, pending);
  }

  #createPending(
    requester: Requester,
    { kind, group, request }: FrameHeader,
    deadlineMs: number | undefined,
  ): PendingRequest {
    return this.createRequest(requester, kind, group, request, this.#deadlineAfter(deadlineMs));
  }

  #deadlineAfter(deadlineMs: number | undefined): number {
    return this.#deps.clock.now() + Math.min(deadlineMs ?? DEADLINE_MS_DEFAULT, DEADLINE_MS_MAX);
  }

  /** Returns a request that fails at `deadline`, a time on the node's clock, or when the router closes. */
  createRequest(
    requester: Requester,
    kind: number,
    group: number,
    requestId: number,
    deadline: number,
  ): PendingRequest {
    const pending = new PendingRequest(this, requester, kind, group, requestId, deadline);
    this.#deadlines.add(pending);
    if (pending.isWatch) this.#watches.add(pending);
    return pending;
  }
}

/** @throws EraftError ERAFT_FRAME_TOO_LARGE, ERAFT_BAD_REQUEST */
function readValidHeader(frame: Uint8Array): FrameHeader {
  const bytesMax = frame[0] === FRAME.write ? LIMITS.redisFrameBytesMax : LIMITS.clientFrameBytesMax;
  if (frame.length > bytesMax) {
    const message = `the request has ${frame.length} bytes, but the limit is ${bytesMax}`;
    throw new EraftError('ERAFT_FRAME_TOO_LARGE', message, { bytes: frame.length, bytesMax });
  }
  return readFrameHeader(frame);
}
