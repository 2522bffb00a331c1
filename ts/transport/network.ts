// ts/transport: links between replicas. It moves frames, proves who is at the other end, and forgets rather than grows.
//
// In:   send(frame) to a replica by its id, flush() once per turn.
// Out:  frames, admitted hellos, connections that come and go; through NetworkHost, which ts/host implements.
// Not:  what a frame means, who is a member (the host judges a hello), retries of what was lost (Raft retries).
// May import: ts/base, ts/tls, ts/proto, types of ts/raft.
// Start at this interface, then tcp-network.ts; memory-network.ts is the same in virtual time.
import type { PeerHello } from '../proto/peer-hello.js';
import type { ReplicaId } from '../raft/messages.js';
import type { Refusal, Trouble } from './trouble.js';

/** Who has asked something, and is no replica yet. */
export interface Guest {
  /** The node that its certificate names; absent or 0: it has shown none. */
  readonly node?: number;
  /** It still waits. */
  readonly alive: boolean;
  /** Takes one client frame, once. */
  answer(frame: Uint8Array): void;
}

/** What a network needs of the replica that it serves. None of these may throw. */
export interface NetworkHost {
  /** What this replica says of itself to `to`, now. */
  hello(to: ReplicaId): PeerHello;
  /** null: welcome. `dialled`: whom we meant to reach; null: it called us. */
  judge(theirs: PeerHello, dialled: ReplicaId | null): Refusal | null;
  /** An admitted replica said this of itself, at the handshake or later. */
  onHello(theirs: PeerHello): void;
  /**
   * Both directions work, with one process at the other end; or no longer. What was sent and not answered before a `false` may
   * be lost, and there is one between two processes, and between two connections.
   */
  onConnected(id: ReplicaId, connected: boolean): void;
  /** What keeps a peer away, or is wrong with it; null when that is over. Once per change. */
  onTrouble(id: ReplicaId, trouble: Trouble | null): void;
  /** Why peers cannot reach this replica; '' when they can. Once per change. */
  onListening(problem: string): void;
  /** Somebody who is no replica yet asks with a client frame, valid only during the call. */
  onGuest(frame: Uint8Array, guest: Guest): void;
  /** `head` and `tail` are valid only during the call. An error thrown here closes the connection as garbage. */
  onFrame(from: ReplicaId, kind: number, head: Uint8Array, tail: Uint8Array): void;
}

/** Where each replica may be, as `host:port`, the likeliest first; none: that is not known. */
export type Places = ReadonlyMap<ReplicaId, readonly string[]>;

export interface PeerCounters {
  readonly id: ReplicaId;
  readonly connected: boolean;
  readonly queuedBytes: number;
  readonly sentFrames: number;
  readonly sentBytes: number;
  readonly receivedFrames: number;
  readonly receivedBytes: number;
  /** Frames that found no connection or a full queue. */
  readonly dropped: number;
  readonly garbage: number;
  readonly refused: number;
}

export interface Network {
  /**
   * Listens and begins to connect. An address that is not there yet is waited for, in the background.
   *
   * @throws EraftError ERAFT_PORT_IN_USE, ERAFT_IO, ERAFT_CONFIG
   */
  start(host: NetworkHost): Promise<void>;
  /**
   * Queues one frame: `sealed` is prefix and head, `tail` its raw bytes. Both belong to the network from now on, until `gone`:
   * called once, when the last byte of `tail` has left or never will. Not called for a frame that was dropped.
   *
   * @returns false when it was dropped: no connection, or the queue of this peer is full
   */
  send(to: ReplicaId, sealed: Uint8Array, tail: readonly Uint8Array[], gone?: () => void): boolean;
  /** Who the peers are from now on. Connections with others end. Before `start`, too. */
  setPeers(peers: Places): void;
  /** Writes what was queued since the last flush, in one system call for each peer. */
  flush(): void;
  /** Says hello again to everybody: something in it has changed. */
  announce(): void;
  /** Ends the connections with this peer, which may try again. */
  disconnect(id: ReplicaId): void;
  connected(id: ReplicaId): boolean;
  /** Bytes that wait for this peer to take them. */
  queuedBytes(id: ReplicaId): number;
  counters(): readonly PeerCounters[];
  close(): Promise<void>;
}
