// An in-memory `Network` that runs in virtual time, for tests and the simulator. Frames arrive after a seeded random
// delay, or are lost. They are copied when sent and decoded on arrival, as on a real connection.
import type { Clock, Random } from '../base/clock.js';
import { LIMITS } from '../base/limits.js';
import { stampPeerFrameSequence, PEER_FRAME, PEER_PREFIX_BYTES } from '../proto/peer-frames.js';
import { decodePeerHello, encodePeerHello } from '../proto/peer-hello.js';
import { copySlice } from '../proto/table.js';
import type { ReplicaId } from '../raft/messages.js';
import { FrameReader } from './frame-reader.js';
import type { Network, NetworkHost, PeerCounters, Places } from './network.js';
import { byThem, byUs, type Refusal, type Trouble } from './trouble.js';

export interface MemoryHubOptions {
  readonly clock: Clock;
  readonly random: Random;
  /** A frame's latency is `delayMs` plus a random amount of up to `jitterMs`. */
  readonly delayMs: number;
  readonly jitterMs: number;
  /** The limit on bytes in flight from one node to another. Frames beyond it are dropped. */
  readonly queueBytesMax: number;
}

/** The delay in milliseconds after which each copy of a frame arrives. A frame with no delays is lost. */
export interface Fate {
  readonly delays: readonly number[];
  /** If true, the frame arrives after all earlier ones, as on one connection. Only Raft frames may be reordered. */
  readonly inOrder: boolean;
}

/** The event loop of a receiving node. */
export interface Receiver {
  readonly paused: boolean;
  /** Calls `run` when the process next polls its sockets: immediately, unless the process is paused. */
  poll(run: () => void): void;
}

const AT_ONCE: Receiver = { paused: false, poll: (run) => run() };

/** One direction between two nodes. */
interface Way {
  cut: boolean;
  /** True if the partition has dropped a hello, which must be sent again when it heals. */
  owesHello: boolean;
  lastArrival: number;
  bytesUnderWay: number;
}

/** Connects the `MemoryNetwork` endpoints in one process, carries their frames, and injects faults. */
export class MemoryHub {
  /** The probability, from 0 to 1, that a Raft frame is lost. */
  loss = 0;
  /** If set, overrides `lossRate`, `delayMs` and `jitterMs`. */
  weather: ((from: ReplicaId, to: ReplicaId, frame: Uint8Array) => Fate) | null = null;
  /** Called with every frame that is sent, before faults are applied. */
  onSend: ((from: ReplicaId, to: ReplicaId, frame: Uint8Array) => void) | null = null;
  /** Called with every frame that arrives. */
  onDelivery: ((from: ReplicaId, to: ReplicaId, frame: Uint8Array) => void) | null = null;
  /** Called when a node rejects a frame as invalid, which closes the connection. */
  onGarbage: ((from: ReplicaId, to: ReplicaId, error: unknown) => void) | null = null;
  /** Returns a function that corrupts a frame's wire bytes, or null to deliver the frame intact. */
  damage: ((from: ReplicaId, to: ReplicaId, frame: Uint8Array) => ((wire: Uint8Array) => void) | null) | null = null;
  /** Called when a node did not reject a corrupted frame. */
  onOverlooked: ((from: ReplicaId, to: ReplicaId) => void) | null = null;
  readonly options: MemoryHubOptions;
  readonly #endpoints = new Map<ReplicaId, MemoryNetwork>();
  readonly #ways = new Map<ReplicaId, Map<ReplicaId, Way>>();

  constructor(options: MemoryHubOptions) {
    this.options = options;
  }

  /** Creates the network of node `id`. It joins the hub when it is started. */
  endpoint(id: ReplicaId, receiver: Receiver = AT_ONCE): MemoryNetwork {
    return new MemoryNetwork(this, id, receiver);
  }

  /**
   * Drops all frames from `from` to `to`. Existing connections stay open, as with TCP, but no new ones are made. A
   * dropped hello is sent again when the partition heals, because nodes do not repeat their hellos.
   */
  cut(from: ReplicaId, to: ReplicaId): void {
    this.#way(from, to).cut = true;
  }

  /** Undoes `partitionOneWay`. */
  mend(from: ReplicaId, to: ReplicaId): void {
    this.#mendWay(from, to);
    const a = this.#endpoints.get(from);
    const b = this.#endpoints.get(to);
    if (a !== undefined && b !== undefined) this.#connect(a, b);
  }

  isCut(from: ReplicaId, to: ReplicaId): boolean {
    return this.#way(from, to).cut;
  }

  /** Replaces all current partitions with one that separates the given sets of nodes, in both directions. */
  partition(...groups: readonly (readonly ReplicaId[])[]): void {
    this.#mendAll();
    for (const group of groups) {
      for (const other of groups) {
        if (group === other) continue;
        for (const a of group) for (const b of other) this.cut(a, b);
      }
    }
  }

  heal(): void {
    this.#mendAll();
    for (const a of this.#endpoints.values()) this.join(a);
  }

  /** Connects a node that has started or resumed to every other node that accepts it. */
  join(endpoint: MemoryNetwork): void {
    this.#endpoints.set(endpoint.id, endpoint);
    for (const other of this.#endpoints.values()) if (other !== endpoint) this.#connect(endpoint, other);
  }

  leave(endpoint: MemoryNetwork): void {
    if (this.#endpoints.get(endpoint.id) === endpoint) this.#endpoints.delete(endpoint.id);
    for (const other of this.#endpoints.values()) other.drop(endpoint.id);
  }

  underWay(from: ReplicaId, to: ReplicaId): number {
    return this.#way(from, to).bytesUnderWay;
  }

  sever(a: ReplicaId, b: ReplicaId): void {
    this.#endpoints.get(a)?.drop(b);
    this.#endpoints.get(b)?.drop(a);
  }

  /** Schedules the delivery of a frame. Returns false if it was dropped because too many bytes are in flight. */
  transmit(from: MemoryNetwork, to: ReplicaId, frame: Uint8Array): boolean {
    const { clock, queueBytesMax } = this.options;
    const way = this.#way(from.id, to);
    if (way.bytesUnderWay + frame.length > queueBytesMax && !isHello(frame)) return false;
    this.onSend?.(from.id, to, frame);
    const { delays, inOrder } = this.weather?.(from.id, to, frame) ?? this.#fairWeather(frame);
    const target = this.#endpoints.get(to);
    if (target === undefined) return true;
    for (const delay of delays) {
      const at = clock.now() + delay;
      const arrival = inOrder ? Math.max(at, way.lastArrival) : at;
      if (inOrder) way.lastArrival = arrival;
      way.bytesUnderWay += frame.length;
      clock.after(arrival - clock.now(), () => {
        way.bytesUnderWay -= frame.length;
        if (!way.cut) this.#deliver(from, target, frame);
        else if (isHello(frame)) way.owesHello = true;
      });
    }
    return true;
  }

  #deliver(from: MemoryNetwork, to: MemoryNetwork, frame: Uint8Array): void {
    if (this.#endpoints.get(to.id) !== to || this.#endpoints.get(from.id) !== from || !to.connected(from.id)) return;
    to.receiver.poll(() => {
      this.onDelivery?.(from.id, to.id, frame);
      const change = this.damage?.(from.id, to.id, frame) ?? null;
      try {
        if (change === null) to.arrive(from.id, frame);
        else {
          to.arriveChanged(from.id, frame, change);
          this.onOverlooked?.(from.id, to.id);
        }
      } catch (error) {
        this.onGarbage?.(from.id, to.id, error);
        to.disconnect(from.id);
      }
    });
  }

  #fairWeather(frame: Uint8Array): Fate {
    const { random, delayMs, jitterMs } = this.options;
    const delay = delayMs + jitterMs * random();
    const lost = isRaftFrame(frame) && random() < this.loss;
    return { delays: lost ? [] : [delay], inOrder: true };
  }

  #way(from: ReplicaId, to: ReplicaId): Way {
    let ways = this.#ways.get(from);
    if (ways === undefined) {
      ways = new Map();
      this.#ways.set(from, ways);
    }
    let way = ways.get(to);
    if (way === undefined) {
      way = { cut: false, owesHello: false, lastArrival: 0, bytesUnderWay: 0 };
      ways.set(to, way);
    }
    return way;
  }

  #mendAll(): void {
    for (const [from, ways] of this.#ways) for (const to of ways.keys()) this.#mendWay(from, to);
  }

  #mendWay(from: ReplicaId, to: ReplicaId): void {
    const way = this.#way(from, to);
    const owesHello = way.cut && way.owesHello;
    way.cut = false;
    if (!owesHello) return;
    way.owesHello = false;
    this.#endpoints.get(from)?.sayHello(to);
  }

  #connect(a: MemoryNetwork, b: MemoryNetwork): void {
    if (a.connected(b.id) || a.host === null || b.host === null) return;
    if (this.isCut(a.id, b.id) || this.isCut(b.id, a.id)) return;
    if (a.receiver.paused || b.receiver.paused) return;
    const ofA = a.host.hello(b.id);
    const ofB = b.host.hello(a.id);
    const noFromB = b.host.judge(ofA, null);
    const noFromA = a.host.judge(ofB, b.id);
    if (noFromB !== null || noFromA !== null) {
      if (noFromB !== null) refuse(b, a, noFromB);
      if (noFromA !== null) refuse(a, b, noFromA);
      return;
    }
    a.host.onHello(ofB);
    b.host?.onHello(ofA);
    // Receiving a hello can change a node's own hello. Exchange them again before any other frame, as happens over TCP.
    introduce(b, a);
    introduce(a, b);
    if (a.host === null || b.host === null) return; // a hello has made one of the nodes fail
    a.take(b.id);
    b.take(a.id);
  }
}

function introduce(one: MemoryNetwork, to: MemoryNetwork): void {
  if (one.host !== null) to.host?.onHello(one.host.hello(to.id));
}

function refuse(by: MemoryNetwork, whom: MemoryNetwork, refusal: Refusal): void {
  by.tell(whom.id, byUs(refusal, true));
  whom.tell(by.id, byThem({ ...refusal, reason: refusal.told }, false));
}

/** Only Raft frames may be lost, duplicated or reordered. Other frames rely on the guarantees of a TCP connection. */
export function isRaftFrame(frame: Uint8Array): boolean {
  return frame[12] === PEER_FRAME.raft;
}

function isHello(frame: Uint8Array): boolean {
  return frame[12] === PEER_FRAME.hello;
}

/** One node's endpoint of a `MemoryHub`. */
export class MemoryNetwork implements Network {
  readonly id: ReplicaId;
  readonly receiver: Receiver;
  host: NetworkHost | null = null;
  readonly #hub: MemoryHub;
  readonly #connected = new Set<ReplicaId>();
  /** Peers whose frames are swallowed, because a corrupted length makes them look like the rest of an earlier frame. */
  readonly #deaf = new Set<ReplicaId>();
  readonly #troubles = new Map<ReplicaId, string>();
  readonly #counts = { sentFrames: 0, sentBytes: 0, receivedFrames: 0, receivedBytes: 0, dropped: 0 };

  constructor(hub: MemoryHub, id: ReplicaId, receiver: Receiver) {
    this.#hub = hub;
    this.id = id;
    this.receiver = receiver;
  }

  async start(host: NetworkHost): Promise<void> {
    this.host = host;
    this.#hub.join(this);
  }

  send(to: ReplicaId, sealed: Uint8Array, tail: readonly Uint8Array[], gone?: () => void): boolean {
    const frame = Buffer.concat([sealed, ...tail]);
    const taken = this.#connected.has(to) && this.#hub.transmit(this, to, frame);
    if (!taken) this.#counts.dropped++;
    else {
      this.#counts.sentFrames++;
      this.#counts.sentBytes += frame.length;
      gone?.();
    }
    return taken;
  }

  /** Addresses are ignored. The handshake refuses nodes that are not peers. */
  setPeers(peers: Places): void {
    for (const id of this.#connected) if (!peers.has(id)) this.#hub.sever(this.id, id);
    if (this.host !== null) this.#hub.join(this);
  }

  flush(): void {}

  announce(): void {
    for (const id of this.#connected) this.sayHello(id);
  }

  disconnect(id: ReplicaId): void {
    this.#hub.sever(this.id, id);
    this.#hub.options.clock.after(this.#hub.options.delayMs, () => {
      if (this.host !== null) this.#hub.join(this);
    });
  }

  connected(id: ReplicaId): boolean {
    return this.#connected.has(id);
  }

  queuedBytes(id: ReplicaId): number {
    return this.#hub.underWay(this.id, id);
  }

  counters(): readonly PeerCounters[] {
    const none = { queuedBytes: 0, garbage: 0, refused: 0 };
    return [...this.#connected].map((id) => ({ id, connected: true, ...none, ...this.#counts }));
  }

  async close(): Promise<void> {
    this.host = null;
    this.#hub.leave(this);
  }

  // ---- Called by the hub

  take(id: ReplicaId): void {
    this.#connected.add(id);
    if (this.#troubles.delete(id)) this.host?.onTrouble(id, null);
    this.host?.onConnected(id, true);
  }

  drop(id: ReplicaId): void {
    this.#deaf.delete(id);
    if (this.#connected.delete(id)) this.receiver.poll(() => this.host?.onConnected(id, false));
  }

  sayHello(to: ReplicaId): void {
    if (this.host !== null && this.#connected.has(to))
      this.#hub.transmit(this, to, encodePeerHello(this.host.hello(to)));
  }

  tell(id: ReplicaId, trouble: Trouble): void {
    if (this.#troubles.get(id) === trouble.reason) return;
    this.#troubles.set(id, trouble.reason);
    this.host?.onTrouble(id, trouble);
  }

  arrive(from: ReplicaId, frame: Uint8Array): void {
    const view = new DataView(frame.buffer, frame.byteOffset);
    const headEnd = PEER_PREFIX_BYTES + view.getUint32(4, true);
    this.#take(from, frame[12] ?? 0, frame.subarray(PEER_PREFIX_BYTES, headEnd), frame.subarray(headEnd));
  }

  /**
   * Corrupts a frame with `mutate`, and parses it as a real connection would.
   * @throws EraftError if the corruption is detected.
   */
  arriveChanged(from: ReplicaId, frame: Uint8Array, change: (wire: Uint8Array) => void): void {
    const wire = copySlice(frame, 0, frame.length);
    stampPeerFrameSequence(wire, 0);
    change(wire);
    const reader = new FrameReader(LIMITS.peerFrameBytesMax);
    reader.push(wire, (kind, head, tail) => this.#take(from, kind, head, tail));
    if (reader.partialBytes > 0) this.#deaf.add(from);
  }

  #take(from: ReplicaId, kind: number, head: Uint8Array, tail: Uint8Array): void {
    if (this.#deaf.has(from)) return;
    this.#counts.receivedFrames++;
    this.#counts.receivedBytes += PEER_PREFIX_BYTES + head.length + tail.length;
    if (kind !== PEER_FRAME.hello) {
      this.host?.onFrame(from, kind, head, tail);
      return;
    }
    const hello = decodePeerHello(head);
    if (this.host?.judge(hello, from) === null) this.host.onHello(hello);
    else this.#hub.sever(this.id, from);
  }
}
