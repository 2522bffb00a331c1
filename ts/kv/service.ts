// ts/kv: the key-value service over the groups of a node: client frames in, answers out.
//
// In:   whole client frames, from connections, peers that forward, and local links. Out: whole client frames.
// Not:  commands (Rust verifies, applies and answers them; here they are bytes), sockets (ts/server), elections (ts/host).
// May import: ts/host and all that lies below it.
//
// service.ts is what the doors see; desks.ts has the parts; replica.ts makes a whole node of host, storage and network.
// shard.ts has what is done for one group, local-shards.ts what all of them share. writes.ts proposes, and answers in log order.
//   routing/   each frame to whoever answers it: here, at the leader, or later     loans/      transactions over several shards
//   reads/     confirmed by one round, served by one native call                   cuts/       several shards at one moment
//   watches/   those who wait for changes                                          splitting/  shards that are too large or too busy
//   access/    users, and who may do what                                          admin/      changes of members and of shards
//   backups/   backups and snapshots on request                                    status/     what a node says of itself
import type { Bytes } from '../base/bytes.js';
import type { Host } from '../host/host.js';
import type { ReplicaId } from '../raft/messages.js';
import type { Access } from './access/access.js';
import type { SnapshotDesk } from './backups/snapshot-desk.js';
import { Desks } from './desks.js';
import type { Pending } from './pending.js';
import type { Peeked, Peeks } from './reads/peeks.js';
import type { Requester } from './requester.js';
import type { LeaderHint, LeaderListener } from './routing/leader-hints.js';
import type { KvServiceOptions } from './service-options.js';
import type { Gauges } from './status/metrics.js';
import type { ClusterStatus, ReplicaStatus } from './status/status.js';

export type { LeaderHint } from './routing/leader-hints.js';

const STATUS_MS = 1_000;

/** What the doors of a node see of it. */
export class KvService {
  readonly replica: ReplicaId;
  /** For the doors to ask: `handle` serves whatever they let through. */
  readonly access: Access;
  /** For the node alone. */
  readonly desks: Desks;
  readonly #host: Host<Pending>;

  constructor(options: KvServiceOptions) {
    this.replica = options.replica;
    this.desks = new Desks(options);
    this.access = this.desks.users.access;
    this.#host = options.host;
  }

  get snapshots(): SnapshotDesk {
    return this.desks.snapshots;
  }

  get peeks(): Peeks {
    return this.desks.peeks;
  }

  /** '' until the cluster has formed. */
  get clusterId(): string {
    return this.#host.membership.cluster;
  }

  get leader(): LeaderHint {
    return this.desks.leaders.ofCluster.leader;
  }

  /** Can it reach a leader? Shards go on without one of the first group. */
  get isLed(): boolean {
    return this.desks.leaders.isAnyReached;
  }

  get shardCount(): number {
    return this.#host.atlas.shards.length;
  }

  /** Groups that are led here, and have keys that expire. */
  get timedGroups(): number[] {
    return [...this.desks.shards.all].filter(([, { expiry }]) => expiry.isCounting).map(([group]) => group);
  }

  /** Is the shard of this key one of several, and without a leader? */
  isLeaderless(key: Bytes): boolean {
    return this.desks.leaders.isLeaderless(key);
  }

  /** Where clients reach the members: host:port,… */
  get endpoints(): string {
    return this.desks.leaders.ofCluster.endpoints;
  }

  /** Clients reach this replica there from now on; '': nowhere. Peers and clients are told. */
  advertise(address: string): void {
    this.#host.advertise(address);
    this.desks.leaders.followAddresses();
  }

  addToStatus(fields: () => object): void {
    this.desks.board.more = fields;
  }

  /** Calls `listener` when another one leads, and when clients reach members elsewhere. Returns how to stop that. */
  onLeaderChange(listener: LeaderListener): () => void {
    return this.desks.leaders.ofCluster.listen(listener);
  }

  /** Calls `listener` whenever `isLed` may have changed. Returns how to stop that. */
  onLeaders(listener: () => void): () => void {
    return this.desks.leaders.listen(listener);
  }

  /** The bytes of a backup, with every write that was answered before. @param goOn - asked before each attempt while there is no leader */
  backup(goOn: () => boolean): AsyncGenerator<Uint8Array, void, undefined> {
    return this.desks.bytes.all(goOn);
  }

  /** For whoever waits for one. */
  get whyNoLeader(): string {
    return this.desks.leaders.whyNone;
  }

  /** Calls `run` once the cluster has an id: now, if it has one. */
  whenFormed(run: () => void): void {
    this.desks.greetings.whenFormed(run);
  }

  get role(): ReplicaStatus['role'] {
    return this.desks.board.role;
  }

  status(): ReplicaStatus {
    return this.desks.board.own();
  }

  /** Every replica of the cluster, each asked by its peer link; those that do not answer in time are marked. Never rejects. */
  clusterStatus(timeoutMs = STATUS_MS): Promise<ClusterStatus> {
    return this.desks.board.cluster(timeoutMs);
  }

  /** The `replicas` of that status alone, which cost far less than a list of many shards. */
  replicaStatuses(): Promise<readonly ReplicaStatus[]> {
    return this.desks.board.replicas(STATUS_MS);
  }

  /** For metrics: what is held for whom. */
  get gauges(): Gauges {
    return this.desks.shards.gauges(this.desks.forwards.count);
  }

  /**
   * Takes one client frame, valid only during the call. Answers come through `from`, some at once, most from a later turn;
   * what is wrong with a frame is an answer too.
   */
  handle(frame: Uint8Array, from: Requester): void {
    this.desks.router.take(frame, from);
  }

  /** A requester that was not ready may be now: reads for it go on. */
  resume(): void {
    this.desks.shards.resume();
  }

  /** See `Peeks.peek`. */
  peek(key: Bytes): Peeked {
    this.desks.router.demandOpen();
    return this.desks.peeks.peek(key);
  }
}
