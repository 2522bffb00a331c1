// An in-memory `Network` that runs in virtual time, for tests and the simulator. Frames arrive after a seeded random
// delay, or are lost. They are copied when sent and decoded on arrival, as on a real connection.
//
// As over TCP, two nodes are connected once each has accepted the other's hello.
import type { Clock, Random } from '../base/clock.js';
import { LIMITS } from '../base/limits.js';
import {
  FrameReader,
  HEAD_LENGTH_OFFSET,
  KIND_OFFSET,
  PEER_FRAME,
  PEER_PREFIX_BYTES,
  stampPeerFrameSequence,
} from '../proto/peer-frames.js';
import { decodePeerHello, encodePeerHello } from '../proto/peer-hello.js';
import { copySlice } from '../proto/table-reader.js';
import type { NodeId } from './address.js';
import type { Network, NetworkHandler, PeerAddresses, PeerCounters } from './network.js';
import { type PeerError, type Refusal, refusedByPeer, refusedLocally } from './peer-error.js';

export interface MemoryHubOptions {
  readonly clock: Clock;
  readonly random: Random;
  /** A frame's latency is `delayMs` plus a random amount of up to `jitterMs`. */
  readonly delayMs: number;
  readonly jitterMs: number;
  /** The limit on bytes in flight from one node to another. Frames beyond it are dropped. */
  readonly queueBytesMax: number;
}

/**
 * How one frame is delivered. One copy arrives after each of the `delays`, in milliseconds; with no delays, the frame
 * is lost.
 */
export interface DeliveryPlan {
  readonly delays: readonly number[];
  /** If true, the frame arrives after all earlier ones, as on one connection. Only Raft frames may be reordered. */
  readonly inOrder: boolean;
}

/** The event loop of a receiving node. */
export interface ReceiverLoop {
  readonly paused: boolean;
  /** Calls `run` when the process next polls its sockets: immediately, unless the process is paused. */
  poll(run: () => void): void;
}

const NEVER_PAUSED_LOOP: ReceiverLoop = { paused: false, poll: (run) => run() };

/** One direction between two nodes. */
interface DirectedLink {
  isPartitioned: boolean;
  /** True if the partition has dropped a hello, which must be sent again when it heals. */
  droppedHello: boolean;
  /** The arrival time of the latest in-order frame. The next one must not arrive earlier. */
  lastArrival: number;
  bytesInFlight: number;
}

/** Connects the `MemoryNetwork` endpoints in one process, carries their frames, and injects faults. */
export class MemoryHub {
  /** The probability, from 0 to 1, that a Raft frame is lost. */
  lossRate = 0;
  /** If set, overrides `lossRate`, `delayMs` and `jitterMs`. */
  faultModel: ((from: NodeId, to: NodeId, frame: Uint8Array) => DeliveryPlan) | null = null;
  /** Called with every frame that is sent, before faults are applied. */
  onSend: ((from: NodeId, to: NodeId, frame: Uint8Array) => void) | null = null;
  /** Called with every frame that arrives. */
  onDelivery: ((from: NodeId, to: NodeId, frame: Uint8Array) => void) | null = null;
  /** Called when a node rejects a frame as invalid, which closes the connection. */
  onInvalidFrame: ((from: NodeId, to: NodeId, error: unknown) => void) | null = null;
  /** Returns a function that corrupts a frame's wire bytes, or null to deliver the frame intact. */
  corrupt: ((from: NodeId, to: NodeId, frame: Uint8Array) => ((wire: Uint8Array) => void) | null) | null = null;
  /** Called when a node did not reject a corrupted frame. */
  onCorruptionUndetected: ((from: NodeId, to: NodeId) => void) | null = null;
  readonly options: MemoryHubOptions;
  readonly #endpoints = new Map<NodeId, MemoryNetwork>();
  readonly #links = new Map<NodeId, Map<NodeId, DirectedLink>>();

  constructor(options: MemoryHubOptions) {
    this.options = options;
  }

  /** Creates the network of node `id`. It attaches to the hub when it is started. */
  endpoint(id: NodeId, eventLoop: ReceiverLoop = NEVER_PAUSED_LOOP): MemoryNetwork {
    return new MemoryNetwork(this, id, eventLoop);
  }

  /**
   * Drops all frames from `from` to `to`. Existing connections stay open, as with TCP, but no new ones are made. The
   * hub resends a dropped hello when the partition heals, because nodes do not repeat their hellos.
   */
  partitionOneWay(from: NodeId, to: NodeId): void {
    this.#link(from, to).isPartitioned = true;
  }

  /** Undoes `partitionOneWay`. */
  healOneWay(from: NodeId, to: NodeId): void {
    this.#healLink(from, to);
    const a = this.#endpoints.get(from);
    const b = this.#endpoints.get(to);
    if (a !== undefined && b !== undefined) this.#connect(a, b);
  }

  isPartitioned(from: NodeId, to: NodeId): boolean {
    return this.#link(from, to).isPartitioned;
  }

  /** Replaces all current partitions with one that separates the given sets of nodes, in both directions. */
  partition(...sides: readonly (readonly NodeId[])[]): void {
    this.#healAll();
    for (const side of sides) {
      for (const otherSide of sides) {
        if (side === otherSide) continue;
        for (const a of side) for (const b of otherSide) this.partitionOneWay(a, b);
      }
    }
  }

  heal(): void {
    this.#healAll();
    for (const a of this.#endpoints.values()) this.attach(a);
  }

  /** Connects a node that has started or resumed to every other node that accepts it. */
  attach(endpoint: MemoryNetwork): void {
    const previous = this.#endpoints.get(endpoint.id);
    if (previous?.handler === null && previous !== endpoint) this.detach(previous); // it was still lingering
    this.#endpoints.set(endpoint.id, endpoint);
    for (const other of this.#endpoints.values()) if (other !== endpoint) this.#connect(endpoint, other);
  }

  detach(endpoint: MemoryNetwork): void {
    if (this.#endpoints.get(endpoint.id) === endpoint) this.#endpoints.delete(endpoint.id);
    for (const other of this.#endpoints.values()) other.markDisconnected(endpoint.id);
  }

  /** Detaches the endpoint after `ms`, unless a new endpoint of the same node has replaced it by then. */
  detachAfter(endpoint: MemoryNetwork, ms: number): void {
    this.options.clock.after(ms, () => {
      if (this.#endpoints.get(endpoint.id) === endpoint) this.detach(endpoint);
    });
  }

  /** Reconnects the endpoint after a delay, as a TCP peer would. */
  reattachLater(endpoint: MemoryNetwork): void {
    this.options.clock.after(this.options.delayMs, () => {
      if (endpoint.handler !== null) this.attach(endpoint);
    });
  }

  bytesInFlight(from: NodeId, to: NodeId): number {
    return this.#link(from, to).bytesInFlight;
  }

  disconnect(a: NodeId, b: NodeId): void {
    this.#endpoints.get(a)?.markDisconnected(b);
    this.#endpoints.get(b)?.markDisconnected(a);
  }

  /** Schedules the delivery of a frame. Returns false if it was dropped because too many bytes are in flight. */
  transmit(from: MemoryNetwork, to: NodeId, frame: Uint8Array): boolean {
    const { clock, queueBytesMax } = this.options;
    const link = this.#link(from.id, to);
    if (link.bytesInFlight + frame.length > queueBytesMax && !isHello(frame)) return false;
    this.onSend?.(from.id, to, frame);
    const { delays, inOrder } = this.faultModel?.(from.id, to, frame) ?? this.#defaultPlan(frame);
    const target = this.#endpoints.get(to);
    if (target === undefined) return true;
    for (const delay of delays) {
      const earliestArrival = clock.now() + delay;
      const arrival = inOrder ? Math.max(earliestArrival, link.lastArrival) : earliestArrival;
      if (inOrder) link.lastArrival = arrival;
      link.bytesInFlight += frame.length;
      clock.after(arrival - clock.now(), () => {
        link.bytesInFlight -= frame.length;
        if (!link.isPartitioned) this.#deliver(from, target, frame);
        else if (isHello(frame)) link.droppedHello = true;
      });
    }
    return true;
  }

  #deliver(from: MemoryNetwork, to: MemoryNetwork, frame: Uint8Array): void {
    if (this.#endpoints.get(to.id) !== to || this.#endpoints.get(from.id) !== from || !to.isOpen(from.id)) return;
    to.eventLoop.poll(() => {
      this.onDelivery?.(from.id, to.id, frame);
      const mutate = this.corrupt?.(from.id, to.id, frame) ?? null;
      try {
        if (mutate === null) to.receive(from.id, frame);
        else {
          to.receiveCorrupted(from.id, frame, mutate);
          this.onCorruptionUndetected?.(from.id, to.id);
        }
      } catch (error) {
        this.onInvalidFrame?.(from.id, to.id, error);
        to.disconnect(from.id);
      }
    });
  }

  #defaultPlan(frame: Uint8Array): DeliveryPlan {
    const { random, delayMs, jitterMs } = this.options;
    const delay = delayMs + jitterMs * random();
    const lost = isRaftFrame(frame) && random() < this.lossRate;
    return { delays: lost ? [] : [delay], inOrder: true };
  }

  #link(from: NodeId, to: NodeId): DirectedLink {
    let links = this.#links.get(from);
    if (links === undefined) {
      links = new Map();
      this.#links.set(from, links);
    }
    let link = links.get(to);
    if (link === undefined) {
      link = { isPartitioned: false, droppedHello: false, lastArrival: 0, bytesInFlight: 0 };
      links.set(to, link);
    }
    return link;
  }

  #healAll(): void {
    for (const [from, links] of this.#links) for (const to of links.keys()) this.#healLink(from, to);
  }

  #healLink(from: NodeId, to: NodeId): void {
    const link = this.#link(from, to);
    const droppedHello = link.isPartitioned && link.droppedHello;
    link.isPartitioned = false;
    if (!droppedHello) return;
    link.droppedHello = false;
    this.#endpoints.get(from)?.sendHello(to);
  }

  #connect(a: MemoryNetwork, b: MemoryNetwork): void {
    if (a.isOpen(b.id) || a.handler === null || b.handler === null) return;
    if (this.isPartitioned(a.id, b.id) || this.isPartitioned(b.id, a.id)) return;
    if (a.eventLoop.paused || b.eventLoop.paused) return;
    const helloOfA = a.handler.hello(b.id);
    const helloOfB = b.handler.hello(a.id);
    // `a` plays the dialling side.
    const refusalByB = b.handler.validateHello(helloOfA, /* dialledId */ null);
    const refusalByA = a.handler.validateHello(helloOfB, /* dialledId */ b.id);
    if (refusalByB !== null || refusalByA !== null) {
      if (refusalByB !== null) refuse(b, a, refusalByB);
      if (refusalByA !== null) refuse(a, b, refusalByA);
      return;
    }
    a.handler.onHello(helloOfB);
    b.handler?.onHello(helloOfA);
    // Receiving a hello can change a node's own hello. Exchange them again before any other frame, as happens over TCP.
    deliverHello(b, a);
    deliverHello(a, b);
    if (a.handler === null || b.handler === null) return; // processing a hello has shut one of the nodes down
    a.markConnected(b.id);
    b.markConnected(a.id);
  }
}

function deliverHello(from: MemoryNetwork, to: MemoryNetwork): void {
  if (from.handler !== null) to.handler?.onHello(from.handler.hello(to.id));
}

/**
 * Reports a refused handshake to both nodes. Only the refuser can trust the refusal; the other node could have received
 * a forged one, and is told only the public reason.
 */
function refuse(refuser: MemoryNetwork, refused: MemoryNetwork, refusal: Refusal): void {
  refuser.reportPeerError(refused.id, refusedLocally(refusal, /* isAuthenticated */ true));
  refused.reportPeerError(
    refuser.id,
    refusedByPeer({ ...refusal, reason: refusal.publicReason }, /* isAuthenticated */ false),
  );
}

/**
 * Only the Raft core's frames may be lost, duplicated or reordered. Others rely on the guarantees of a TCP connection.
 */
export function isRaftFrame(frame: Uint8Array): boolean {
  return frame[KIND_OFFSET] === PEER_FRAME.raft || frame[KIND_OFFSET] === PEER_FRAME.readRounds;
}

function isHello(frame: Uint8Array): boolean {
  return frame[KIND_OFFSET] === PEER_FRAME.hello;
}

/** One node's endpoint of a `MemoryHub`. */
export class MemoryNetwork implements Network {
  readonly id: NodeId;
  readonly eventLoop: ReceiverLoop;
  /** Null before `start` and after `close`. */
  handler: NetworkHandler | null = null;
  /**
   * How long the frames that were sent before `close` can still arrive, as they do after an orderly TCP shutdown. Zero
   * drops them, as a crash does.
   */
  lingerMs = 0;
  readonly #hub: MemoryHub;
  readonly #connected = new Set<NodeId>();
  /** Peers that disconnected while this process was paused. As over TCP, it learns that only in its poll phase. */
  readonly #unnoticedDisconnects = new Set<NodeId>();
  /**
   * Peers whose frames are discarded. After a corrupted length field, a real connection would wait for the rest of that
   * frame, and would take later frames for it.
   */
  readonly #desynchronized = new Set<NodeId>();
  readonly #peerErrors = new Map<NodeId, string>();
  readonly #counts = { sentFrames: 0, sentBytes: 0, receivedFrames: 0, receivedBytes: 0, dropped: 0 };

  constructor(hub: MemoryHub, id: NodeId, eventLoop: ReceiverLoop) {
    this.#hub = hub;
    this.id = id;
    this.eventLoop = eventLoop;
  }

  async start(handler: NetworkHandler): Promise<void> {
    this.handler = handler;
    this.#hub.attach(this);
  }

  send(to: NodeId, prefixAndHead: Uint8Array, tail: readonly Uint8Array[], onWritten?: () => void): boolean {
    const frame = Buffer.concat([prefixAndHead, ...tail]);
    const queued = this.#connected.has(to) && this.#hub.transmit(this, to, frame);
    if (!queued) this.#counts.dropped++;
    else {
      this.#counts.sentFrames++;
      this.#counts.sentBytes += frame.length;
      onWritten?.();
    }
    return queued;
  }

  /**
   * Disconnects the nodes that are not in `peers`, and tries to connect to all others; the handshake refuses non-peers.
   * The addresses are ignored.
   */
  setPeers(peers: PeerAddresses): void {
    for (const id of this.#connected) if (!peers.has(id)) this.#hub.disconnect(this.id, id);
    if (this.handler !== null) this.#hub.attach(this);
  }

  flush(): void {}

  /** Sends a new hello to all peers. */
  announce(): void {
    for (const id of this.#connected) this.sendHello(id);
  }

  disconnect(id: NodeId): void {
    this.#hub.disconnect(this.id, id);
    this.#hub.reattachLater(this);
  }

  connected(id: NodeId): boolean {
    return this.#connected.has(id) || this.#unnoticedDisconnects.has(id);
  }

  queuedBytes(id: NodeId): number {
    return this.#hub.bytesInFlight(this.id, id);
  }

  /** Unlike over TCP, each peer is reported with the totals of all peers. */
  counters(): readonly PeerCounters[] {
    const zeros = { queuedBytes: 0, invalidFrames: 0, refused: 0 };
    return [...this.#connected].map((id) => ({ id, connected: true, ...zeros, ...this.#counts }));
  }

  async close(): Promise<void> {
    this.handler = null;
    if (this.lingerMs > 0) this.#hub.detachAfter(this, this.lingerMs);
    else this.#hub.detach(this);
  }

  // ---- Called by the hub

  /** Returns whether the connection exists, which a paused process may not know. */
  isOpen(id: NodeId): boolean {
    return this.#connected.has(id);
  }

  markConnected(id: NodeId): void {
    this.#connected.add(id);
    // Null clears the error that was reported earlier.
    if (this.#peerErrors.delete(id)) this.handler?.onPeerError(id, null);
    this.handler?.onConnected(id, /* connected */ true);
  }

  markDisconnected(id: NodeId): void {
    this.#desynchronized.delete(id);
    if (!this.#connected.delete(id)) return;
    this.#unnoticedDisconnects.add(id);
    this.eventLoop.poll(() => {
      this.#unnoticedDisconnects.delete(id);
      this.handler?.onConnected(id, /* connected */ false);
    });
  }

  sendHello(to: NodeId): void {
    if (this.handler !== null && this.#connected.has(to))
      this.#hub.transmit(this, to, encodePeerHello(this.handler.hello(to)));
  }

  reportPeerError(id: NodeId, peerError: PeerError): void {
    if (this.#peerErrors.get(id) === peerError.reason) return;
    this.#peerErrors.set(id, peerError.reason);
    this.handler?.onPeerError(id, peerError);
  }

  receive(from: NodeId, frame: Uint8Array): void {
    const view = new DataView(frame.buffer, frame.byteOffset);
    const headEnd = PEER_PREFIX_BYTES + view.getUint32(HEAD_LENGTH_OFFSET, true);
    this.#dispatch(from, frame[KIND_OFFSET] ?? 0, frame.subarray(PEER_PREFIX_BYTES, headEnd), frame.subarray(headEnd));
  }

  /**
   * Corrupts a frame with `mutate`, and parses it as a real connection would.
   * @throws EraftError if the corruption is detected.
   */
  receiveCorrupted(from: NodeId, frame: Uint8Array, mutate: (wire: Uint8Array) => void): void {
    const wire = copySlice(frame, 0, frame.length);
    // Frames are numbered per connection, and the new `FrameReader` below expects number 0.
    stampPeerFrameSequence(wire, 0);
    mutate(wire);
    const reader = new FrameReader(LIMITS.peerFrameBytesMax);
    reader.push(wire, (kind, head, tail) => this.#dispatch(from, kind, head, tail));
    if (reader.partialBytes > 0) this.#desynchronized.add(from);
  }

  #dispatch(from: NodeId, kind: number, head: Uint8Array, tail: Uint8Array): void {
    if (this.#desynchronized.has(from)) return;
    this.#counts.receivedFrames++;
    this.#counts.receivedBytes += PEER_PREFIX_BYTES + head.length + tail.length;
    if (kind !== PEER_FRAME.hello) {
      this.handler?.onFrame(from, kind, head, tail);
      return;
    }
    const hello = decodePeerHello(head);
    if (this.handler?.validateHello(hello, from) === null) this.handler.onHello(hello);
    else this.#hub.disconnect(this.id, from);
  }
}
