// Measures the links between nodes. Every node pings its peers once per second, and each ping lists the sender's own
// working links and the latency of its disk. So a node knows the links and disks of all its peers, and can tell:
//
// - which peer can relay requests to a node that is not reachable directly (ts/kv/routing/forwarder.ts);
// - whether another voter would complete writes much sooner (slow-leader.ts).
//
// These measurements affect only routing and the choice of leaders, never the safety of Raft. Pings also carry the
// nodes' reports about their storage, which node-reports.ts creates and keeps.
import { fasterLeaders, SLOW_LATENCY_MS } from '../../placement/leader-latency.js';
import type { ControlMessage, LinkReport } from '../../proto/control-messages.js';
import { META_GROUP } from '../../proto/frame.js';
import type { SyncTimer } from '../log/sync-timer.js';
import type { ControlMessageSender } from './control-messages.js';
import type { NodeReports } from './node-reports.js';

const PING_INTERVAL_MS = 1_000;
/** A link does not count as working after this time without a pong, even if its connection is still open. */
const SILENCE_MS = 3 * PING_INTERVAL_MS;
/**
 * How long a node must be disconnected before requests to it are relayed. If the node has stopped, the peers' pings no
 * longer list it by then, so requests wait for a new leader instead of being relayed in vain.
 */
const RELAY_AFTER_MS = 3 * PING_INTERVAL_MS;
/** The latency of a link or disk is the lowest of this many samples, so that a short delay has no effect. */
const SAMPLE_COUNT = 10;
/**
 * How long a slow link or disk is still reported as slow after it has recovered. It may be slow only because it carries
 * a leader's load, and leadership would then move back and forth.
 */
const HOLD_DOWN_MS = 300_000;

export type LinkMessage = ControlMessage & { type: 'ping' | 'pong' };

export interface LinkMonitorOptions {
  readonly nodeId: number;
  readonly controlMessages: Pick<ControlMessageSender, 'send'>;
  readonly syncTimer: SyncTimer;
  /** Returns the ids of all nodes in the cluster. */
  readonly nodes: () => readonly number[];
  readonly isConnected: (node: number) => boolean;
  /** Called when a disconnected node gains or loses its relay. Must be idempotent: a gain is repeated each interval. */
  readonly onRelayChange: (node: number, hasRelay: boolean) => void;
  readonly nodeReports: Pick<NodeReports, 'hasSpaceChanged' | 'takeOwnReport' | 'onReport' | 'updatePeers'>;
}

class Latency {
  #samplesMs: number[] = [];
  #lastSlow = { ms: 0, until: 0 };

  /** Undefined until there are enough samples. */
  get ms(): number | undefined {
    return this.#samplesMs.length < SAMPLE_COUNT ? undefined : Math.min(...this.#samplesMs);
  }

  /** Like `ms`, but a slow value is kept for `HOLD_DOWN_MS`. */
  heldMs(now: number): number | undefined {
    return now < this.#lastSlow.until ? this.#lastSlow.ms : this.ms;
  }

  addSample(sampleMs: number, now: number): void {
    this.#samplesMs = [...this.#samplesMs.slice(1 - SAMPLE_COUNT), Math.floor(sampleMs)];
    const { ms = 0 } = this;
    if (ms >= SLOW_LATENCY_MS) this.#lastSlow = { ms, until: now + HOLD_DOWN_MS };
  }

  clearSamples(): void {
    this.#samplesMs = [];
  }
}

/** The measurements of the link from this node to one peer. */
class Link {
  /** The last time at which the peer was found connected, or at which monitoring began. */
  lastSeenConnectedAt: number;
  /** The links that the peer listed in its last ping. */
  peerLinks: readonly LinkReport[] = [];
  /** The latency of the peer's disk. It does not depend on the connection, and so outlasts it. */
  peerSyncMs: number | undefined;
  readonly roundTrip = new Latency();
  #lastPongAt: number;

  constructor(now: number) {
    this.lastSeenConnectedAt = now;
    this.#lastPongAt = now;
  }

  isSilent(now: number, silenceMs = SILENCE_MS): boolean {
    return now - this.#lastPongAt > silenceMs;
  }

  onPong(sentAt: number, now: number): void {
    // A peer that was paused answers all pings at once. That is one delay, so it yields only one sample.
    const isBurst = now - this.#lastPongAt < PING_INTERVAL_MS / 2;
    this.#lastPongAt = now;
    if (!isBurst && sentAt <= now) this.roundTrip.addSample(now - sentAt, now);
  }

  onDisconnected(now: number): void {
    this.peerLinks = [];
    this.roundTrip.clearSamples();
    this.#lastPongAt = now; // A new connection gets the full time for its first pong.
  }
}

export class LinkMonitor {
  /** True if any link or disk in the cluster is slow, or was so recently. */
  hasSlowLinkOrDisk = false;
  readonly #options: LinkMonitorOptions;
  readonly #syncLatency = new Latency();
  #links = new Map<number, Link>();
  /** This node's working links, as listed in its last ping. */
  #ownLinks: readonly LinkReport[] = [];
  /** For each disconnected node that a peer can reach, that peer. */
  #relays = new Map<number, number>();
  #lastPingAt = Number.NEGATIVE_INFINITY;

  constructor(options: LinkMonitorOptions) {
    this.#options = options;
  }

  /** Returns a connected peer that can reach `node`. Undefined if there is none, or if `node` itself is connected. */
  relayTo(node: number): number | undefined {
    const relay = this.#relays.get(node);
    const { isConnected } = this.#options;
    return relay !== undefined && isConnected(relay) && !isConnected(node) ? relay : undefined;
  }

  /** Returns whether `node` is this node, a connected peer that answers pings, or reachable through a relay. */
  canReach(node: number, silenceMs = SILENCE_MS): boolean {
    const { nodeId, isConnected } = this.#options;
    if (!isConnected(node)) return node === nodeId || this.relayTo(node) !== undefined;
    return this.#links.get(node)?.isSilent(this.#lastPingAt, silenceMs) !== true;
  }

  /** Returns the current round-trip time to a peer if that link is slow, and otherwise undefined. */
  slowRoundTripMs(peer: number): number | undefined {
    const ms = this.#links.get(peer)?.roundTrip.ms;
    return ms !== undefined && ms >= SLOW_LATENCY_MS ? ms : undefined;
  }

  /**
   * Returns how long node `from` waits for node `to` to acknowledge an entry, or undefined if their link has not been
   * measured. It uses the higher of the round-trip times that the two nodes have reported.
   */
  ackTimeMs(from: number, to: number): number | undefined {
    if (from === to) return this.#syncMsOf(to);
    const [forward, back] = [this.#reportedMs(from, to), this.#reportedMs(to, from)];
    if (forward === undefined && back === undefined) return undefined;
    return Math.max(forward ?? 0, back ?? 0) + this.#syncMsOf(to);
  }

  /** Returns the voters that would commit much sooner than `leader`, fastest first. */
  fasterLeaders(leader: number, voters: readonly number[]): number[] {
    return fasterLeaders(leader, voters, (from, to) => this.ackTimeMs(from, to));
  }

  onControlMessage(from: number, message: LinkMessage, now: number): void {
    const link = this.#links.get(from);
    if (message.type === 'pong') link?.onPong(message.sentAt, now);
    else {
      if (link !== undefined) {
        link.peerLinks = message.links;
        link.peerSyncMs = message.syncMs;
      }
      this.#options.nodeReports.onReport(from, message);
      this.#options.controlMessages.send(from, { type: 'pong', group: META_GROUP, sentAt: message.sentAt });
    }
  }

  /** Evaluates the links and pings the peers, once per interval, and whenever the disk space has changed much. */
  tick(now: number): void {
    const { nodeId, nodes, nodeReports } = this.#options;
    if (now - this.#lastPingAt < PING_INTERVAL_MS && !nodeReports.hasSpaceChanged) return;
    this.#lastPingAt = now;
    const peers = nodes().filter((node) => node !== nodeId);
    nodeReports.updatePeers(peers);
    this.#measureDisk(now);
    this.#evaluateLinks(peers, now);
    this.#sendPings(peers, now);
  }

  #evaluateLinks(peers: readonly number[], now: number): void {
    const { isConnected } = this.#options;
    this.#links = new Map(peers.map((peer) => [peer, this.#links.get(peer) ?? new Link(now)]));
    for (const [peer, link] of this.#links) {
      if (isConnected(peer)) link.lastSeenConnectedAt = now;
      else link.onDisconnected(now);
    }
    const working = [...this.#links].filter(([peer, link]) => isConnected(peer) && !link.isSilent(now));
    this.#ownLinks = working.map(([node, link]) => ({ node, roundTripMs: link.roundTrip.heldMs(now) }));
    const reports = [...this.#ownLinks, ...working.flatMap(([, { peerLinks }]) => peerLinks)];
    this.hasSlowLinkOrDisk = reports.some(
      ({ node, roundTripMs = 0 }) => roundTripMs + this.#syncMsOf(node) >= SLOW_LATENCY_MS,
    );
    this.#chooseRelays(working, now);
  }

  #sendPings(peers: readonly number[], now: number): void {
    const { isConnected, controlMessages, nodeReports } = this.#options;
    const ping: LinkMessage = {
      type: 'ping',
      group: META_GROUP,
      sentAt: Math.floor(now),
      links: this.#ownLinks,
      syncMs: this.#syncLatency.heldMs(now),
      ...nodeReports.takeOwnReport(),
    };
    for (const peer of peers.filter(isConnected)) controlMessages.send(peer, ping);
  }

  #measureDisk(now: number): void {
    const sampleMs = this.#options.syncTimer.takeShortestMs();
    if (sampleMs !== undefined) this.#syncLatency.addSample(sampleMs, now);
  }

  /** A disk that has not been measured counts as fast. */
  #syncMsOf(node: number): number {
    const isOwn = node === this.#options.nodeId;
    return (isOwn ? this.#syncLatency.heldMs(this.#lastPingAt) : this.#links.get(node)?.peerSyncMs) ?? 0;
  }

  /** Always takes the first suitable peer, so that consecutive requests to a node take the same path. */
  #chooseRelays(working: readonly (readonly [number, Link])[], now: number): void {
    const previous = this.#relays;
    this.#relays = new Map();
    for (const [target, { lastSeenConnectedAt }] of this.#links) {
      if (now - lastSeenConnectedAt < RELAY_AFTER_MS) continue;
      const relay = working.find(([, { peerLinks }]) => peerLinks.some(({ node }) => node === target));
      if (relay !== undefined) this.#relays.set(target, relay[0]);
    }
    for (const node of new Set([...previous.keys(), ...this.#relays.keys()]))
      if (!this.#options.isConnected(node)) this.#options.onRelayChange(node, this.#relays.has(node));
  }

  #reportedMs(from: number, to: number): number | undefined {
    const links = from === this.#options.nodeId ? this.#ownLinks : this.#links.get(from)?.peerLinks;
    return links?.find(({ node }) => node === to)?.roundTripMs;
  }
}
