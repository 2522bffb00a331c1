// The transport connects nodes. It carries frames and identifies peers, and it drops frames instead of queueing without
// bound. It does not interpret frames, decide membership or retransmit; the multi-Raft layer and Raft do that.
//
// A frame has a fixed-size prefix, a head (the encoded message) and a tail (bulk data such as log entries). A hello is
// the handshake message that identifies a node; it is sent again whenever its contents change.
//
// Input: `send` queues a frame for a node, and `flush` writes the queued frames once per event-loop turn.
// Output: frames, accepted hellos and connection changes, through `NetworkHandler`.
// May import: ts/base, ts/tls, ts/proto.
//
// Start reading at the `Network` interface. ts/transport/tcp-network.ts implements it over TCP, and
// ts/transport/memory-network.ts in virtual time.
import type { PeerHello } from '../proto/peer-hello.js';
import type { NodeId } from './address.js';
import type { PeerError, Refusal } from './peer-error.js';

/** A pending request to join the cluster, from a node that is not a member yet. */
export interface JoinConnection {
  /** The node id in the sender's TLS certificate. Absent or zero if it presented none. */
  readonly node?: number;
  /** True while the sender is still connected. */
  readonly isOpen: boolean;
  /** Sends the response, as one frame of the client protocol. May be called only once. */
  respond(frame: Uint8Array): void;
}

/** The callbacks through which a network reaches its node. Only `onFrame` may throw. */
export interface NetworkHandler {
  /** Returns this node's current hello for peer `to`. */
  hello(to: NodeId): PeerHello;
  /**
   * Returns null to accept a peer, or the reason to refuse it.
   * @param dialledId - The id of the node that this node dialled, or null for an incoming connection.
   */
  validateHello(hello: PeerHello, dialledId: NodeId | null): Refusal | null;
  /** Called with each accepted hello, during the handshake or later. */
  onHello(hello: PeerHello): void;
  /**
   * Called when peer `id` becomes connected or disconnected. Two nodes have one connection per direction, and a peer
   * counts as connected while both connections lead to the same process. Frames sent before a disconnection may be
   * lost. If the peer reconnects or restarts, the disconnection is always reported first.
   */
  onConnected(id: NodeId, connected: boolean): void;
  /** Called whenever the error of the connection to a peer changes. Null means that the error has cleared. */
  onPeerError(id: NodeId, error: PeerError | null): void;
  /**
   * Called whenever the state of this node's listening port changes. `problem` says why it cannot listen, and is
   * undefined once it is listening.
   */
  onListenStatus(problem: string | undefined): void;
  /** Called with a join request, encoded in the client protocol. `frame` is valid only during the call. */
  onJoinRequest(frame: Uint8Array, request: JoinConnection): void;
  /**
   * Called with each received frame. `kind` is the message type from the frame's prefix. `head` and `tail` are valid
   * only during the call. Throwing marks the frame as invalid and closes the connection.
   */
  onFrame(from: NodeId, kind: number, head: Uint8Array, tail: Uint8Array): void;
}

/** The possible `host:port` addresses of each node, the most likely first. The list is empty if none is known. */
export type PeerAddresses = ReadonlyMap<NodeId, readonly string[]>;

export interface PeerCounters {
  readonly id: NodeId;
  readonly connected: boolean;
  readonly queuedBytes: number;
  readonly sentFrames: number;
  readonly sentBytes: number;
  readonly receivedFrames: number;
  readonly receivedBytes: number;
  /** Frames dropped because there was no connection or the queue was full. */
  readonly dropped: number;
  /** Received frames that were rejected as invalid. */
  readonly invalidFrames: number;
  /** Connections that this node refused during the handshake. */
  readonly refused: number;
}

export interface Network {
  /**
   * Starts listening and dialling. If the listen address is not available yet, keeps retrying in the background.
   *
   * @throws EraftError `ERAFT_PORT_IN_USE`, `ERAFT_IO` or `ERAFT_CONFIG`.
   */
  start(handler: NetworkHandler): Promise<void>;
  /**
   * Queues one frame. The caller must not modify the buffers until `onWritten` is called.
   *
   * @param prefixAndHead - The start of the frame, with its length and checksum filled in.
   * @param tail - The raw bytes that follow the head.
   * @param onWritten - Called once, when `tail` has been written or discarded. Not called if this method returns false.
   *   It requires a `tail` that is not empty.
   * @returns False if the frame was dropped, because there is no connection or the peer's queue is full.
   */
  send(to: NodeId, prefixAndHead: Uint8Array, tail: readonly Uint8Array[], onWritten?: () => void): boolean;
  /** Replaces the set of peers, and closes the connections to all other nodes. May be called before `start`. */
  setPeers(peers: PeerAddresses): void;
  /** Writes the frames queued since the last flush, with one system call per peer. */
  flush(): void;
  /** Sends a new hello to all peers. Call it after the hello's contents have changed. */
  announce(): void;
  /** Closes the connections to a peer. The peer may reconnect. */
  disconnect(id: NodeId): void;
  connected(id: NodeId): boolean;
  /** Returns the number of bytes in the send queue of a peer. */
  queuedBytes(id: NodeId): number;
  counters(): readonly PeerCounters[];
  close(): Promise<void>;
}
