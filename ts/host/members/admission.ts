import type { Clock, Random } from '../../base/clock.js';
import { type Build, type FeatureLevel, infoOf } from '../../base/feature-level.js';
import type { Labels } from '../../base/labels.js';
import { LIMITS } from '../../base/limits.js';
import type { Logger } from '../../base/logger.js';
import { decodeGroupConf, type GroupConf } from '../../proto/group-conf.js';
import type { PeerHello } from '../../proto/peer-hello.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import type { LogDamage, Storage } from '../../storage/index.js';
import { hostPortOf } from '../../transport/address.js';
import { judgeHello } from '../../transport/handshake.js';
import type { Network } from '../../transport/network.js';
import type { Refusal, Trouble } from '../../transport/trouble.js';
import { PeerBook } from '../peers/book.js';
import { ConfNews } from './conf-news.js';
import { Membership, type Standing } from './membership.js';
import { Notes } from './notes.js';
import { Openings } from './openings.js';
import { Remarks } from './remarks.js';
import { Repair } from './repair.js';
import { type Circle, Witnesses } from './witnesses.js';

/** Slightly longer than the longest interval at which members redial a disconnected node. */
const CALLERS_MS = 4_000;

export interface AdmissionOptions {
  readonly id: ReplicaId;
  readonly group: number;
  /** The id and peer address of each node of the initial cluster, including this one. */
  readonly founders: ReadonlyMap<ReplicaId, string>;
  readonly joined?: { readonly conf: GroupConf; readonly index: number } | undefined;
  readonly storage: Storage;
  readonly network: Network;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly clientAddress: string;
  readonly labels: Labels;
  /** Returns whether this node leads the meta group. */
  readonly leads: () => boolean;
  /** Called when this node finds that it may have lost an unknown amount of acknowledged data. */
  readonly onDoubt: () => void;
  /** Called when this node starts or stops participating. */
  readonly onStanding: () => void;
  /** Returns the current term of the meta group. */
  readonly term: () => number;
  /** Returns the feature level that a connecting peer must support. */
  readonly level: () => FeatureLevel;
  /** Returns the meta group's members according to the whole log, including uncommitted configurations. */
  readonly circle: () => Circle;
  readonly build: Build;
}

/**
 * Decides whether this node may participate in the cluster, and which peers it accepts. It compares the hellos of peers
 * with the identities stored on this disk and with the committed membership.
 */
export class Admission {
  readonly membership: Membership;
  readonly book: PeerBook;
  /** The address at which this node serves clients. */
  clientAddress: string;
  readonly #o: AdmissionOptions;
  readonly repair: Repair;
  /** The addresses of connected nodes that joined after the latest configuration known here. */
  readonly #newcomers = new Map<ReplicaId, string>();
  readonly #began: number;
  readonly #openings: Openings;
  readonly #notes: Notes;
  readonly #remarks: Remarks;
  #runsTwice = '';
  #isSucceeded = false;
  readonly #news: ConfNews;

  constructor(
    options: AdmissionOptions,
    saved: {
      readonly conf?: Uint8Array | undefined;
      readonly confIndex: number;
      readonly damaged?: LogDamage | undefined;
    },
  ) {
    this.#o = options;
    this.clientAddress = options.clientAddress;
    this.#began = options.clock.now();
    this.book = new PeerBook(options.clock);
    this.#remarks = new Remarks(options.id, options.logger);
    const { id, founders, joined, storage, build } = options;
    this.#openings = new Openings(storage.incarnations, drawId(options.random));
    const { uid, blank, drawn } = storage.identity;
    const begun = saved.conf === undefined ? joined : undefined;
    this.membership = new Membership({
      ...{ id, uid, blank, drawn, build, saved: saved.conf },
      ...{ founders: [...founders.keys()], addresses: founders },
      joined: begun?.conf,
      index: begun?.index ?? saved.confIndex,
    });
    this.membership.cluster = storage.stateMachine.clusterId(options.group);
    this.#notes = new Notes({ ...options, membership: this.membership });
    this.#news = new ConfNews(this.membership, options.logger);
    if (saved.damaged !== undefined)
      options.logger.error("this node's log is corrupt; it does not vote until the log is repaired", {
        event: 'log-damaged',
        replica: id,
        where: saved.damaged.description,
      });
    this.repair = new Repair(saved.damaged, new Witnesses(id, this.membership.circle));
  }

  /** True if this node may vote, acknowledge entries and lead. */
  get takesPart(): boolean {
    return this.isAdmitted && this.#runsTwice === '';
  }

  /**
   * True if this node's Raft cores tick. Unlike `isParticipating`, it stays true while a duplicate of this node is
   * running, so that a leader notices the missing responses and steps down.
   */
  get isAdmitted(): boolean {
    const { standing } = this.membership;
    // A removed leader keeps running until it has transferred leadership.
    return (standing === 'member' || (standing === 'removed' && this.#o.leads())) && !this.repair.asks;
  }

  /**
   * The membership state to report to the operator. A node that was removed while disconnected never receives the entry
   * that removes it, and learns of it only when its peers refuse it. Those refusals are unauthenticated, so they affect
   * only this report.
   */
  get standing(): Standing {
    const { standing } = this.membership;
    return standing === 'member' && this.#isLetGo ? 'removed' : standing;
  }

  get #isLetGo(): boolean {
    const others = this.membership.ids.filter((peer) => peer !== this.#o.id);
    return 2 * others.filter((peer) => this.book.isLetGoBy(peer)).length > others.length;
  }

  /** The most important membership warning for the operator, or an empty string. */
  get remark(): string {
    return this.#remarks.of(this, this.#runsTwice, this.#isLetGo);
  }

  get mayCampaign(): boolean {
    return this.takesPart && (this.repair.phase === 'whole' || this.repair.phase === 'noting');
  }

  // SAFETY: the cluster id.
  // Claim:   a cluster keeps one id for its lifetime, and no other cluster has the same id.
  // Why:     each no-op entry of the meta group carries 16 random bytes from its leader. The state machine stores those
  //          of the first one in the log, which is the first entry ever committed. All nodes therefore agree, also
  //          after crashes and snapshots. A cluster restored from a backup takes the bytes of its own first leader.
  // Assumes: the id is not revealed before that entry is applied, and only committed entries are applied.
  // Tested:  test/kv/cluster-id.test.ts
  /** Reads the cluster id from the state machine, unless it is already known. */
  findCluster(): void {
    const { membership } = this;
    if (membership.cluster !== '') return;
    membership.cluster = this.#o.storage.stateMachine.clusterId(this.#o.group);
    if (membership.cluster === '') return;
    this.#o.logger.info('learned the cluster id', { replica: this.#o.id, cluster: membership.cluster });
    this.#o.network.announce();
  }

  /** Called when a configuration of the meta group commits. */
  onConf(corrected: readonly ReplicaId[]): void {
    this.#notes.saveMembers();
    this.repair.onMembers(this.membership.index);
    for (const id of corrected) this.#o.network.disconnect(id);
    this.meetMembers();
    const { standing } = this.membership;
    if (standing === 'removed') {
      this.#remarks.removed();
      this.#o.onStanding();
    } else if (standing === 'stranger') this.#disowned('the committed membership records a different directory id for this node');
  }

  /** Connects the network to the current members only, and disconnects peers that are too old for the feature level. */
  meetMembers(): void {
    const { membership } = this;
    const isNews = this.#news.tell();
    for (const id of this.book.tooOldFor(membership.conf.level)) this.#o.network.disconnect(id);
    const peers = new Map(membership.ids.map((id) => [id, membership.addressesOf(id)]));
    peers.delete(membership.id);
    for (const [id, address] of this.#newcomers) {
      if (id > membership.newestId) peers.set(id, [address]);
      else this.#newcomers.delete(id);
    }
    this.#o.network.setPeers(peers);
    if (isNews) this.#o.network.announce();
  }

  /**
   * Returns the encoded configuration to persist with a snapshot: the snapshot's `conf`, merged with local knowledge.
   */
  noting(conf: Uint8Array): Uint8Array {
    return conf.length === 0 ? this.membership.encode() : this.membership.noting(decodeGroupConf(conf));
  }

  /** Called when `bytes`, the result of `confForSnapshot`, is durable as the configuration at `index`. */
  onNoted(index: number, bytes: Uint8Array): void {
    this.membership.note(decodeGroupConf(bytes), index);
    this.repair.onMembers(index);
    this.meetMembers();
    if (this.membership.saved(bytes)) this.#o.network.announce();
  }

  /** Called when the WAL is durable up to `walSeq`. */
  saved(ticket: number): void {
    if (!this.#notes.saved(ticket)) return;
    this.#o.network.announce();
    this.admitIfKnown();
  }

  /**
   * Starts admission. A node that has just joined first persists the membership it received, and participates after
   * that.
   */
  begin(): void {
    if (this.membership.knownUid(this.membership.id) === null && !this.membership.isFounding) this.#notes.saveMembers();
    this.meetMembers();
    this.admitIfKnown();
  }

  // SAFETY: the first node of a cluster that grew from a standalone store is restarted with its old options on a wiped
  // disk.
  // Claim:   it does not bootstrap a new cluster in place of its former one, provided that a member of that cluster is
  //          running.
  // Why:     the members keep dialling it, and their hellos name the directory id that they expect. The node waits
  //          `BOOTSTRAP_WAIT_MS` for such a hello before it bootstraps.
  // Assumes: a member can reach it in that time. Otherwise it looks like a new store, and only `mustExist` protects it
  //          (docs/operations.md).
  // Tested:  test/kv/members-hazards.test.ts
  /**
   * True for a new standalone store with a peer address, which other nodes could have joined before its disk was wiped.
   */
  get #maySucceedItself(): boolean {
    const { id, founders } = this.#o;
    const { standing, isFounding } = this.membership;
    return standing === 'blank' && isFounding && founders.size === 1 && founders.get(id) !== '';
  }

  #judgeCaller({ replica, knownUid }: PeerHello): void {
    if (knownUid === null || knownUid === this.membership.uid) return;
    this.#isSucceeded = true;
    this.membership.disown();
    this.#disowned(`node ${replica} belongs to a cluster that records a different data directory for this node`);
  }

  /**
   * Makes this node a member, if enough peers have recorded its directory id.
   * @throws EraftError if that cannot be persisted. In a cluster of several nodes, a full disk is retried instead.
   */
  admitIfKnown(): void {
    const isEarly = this.#maySucceedItself && this.#o.clock.now() - this.#began < CALLERS_MS;
    if (isEarly || this.#isSucceeded) return;
    if (!this.membership.mayBeAdmitted || !this.#notes.write(() => this.#o.storage.markInitialized())) return;
    this.membership.admit();
    this.#o.logger.info('this node was admitted to the cluster', { replica: this.#o.id });
    this.#o.network.announce();
    this.#o.onStanding();
  }

  /** Called on each tick. Retries an admission that was delayed by a full disk or by the bootstrap wait. */
  goOnWithNotes(): void {
    if (this.#notes.isOwed || this.#maySucceedItself) this.admitIfKnown();
  }

  /**
   * Advances log repair by one phase, if possible. Returns whether it did.
   * @param isPersisted - True if all state of the Raft core is durable.
   */
  goOnWithRepair(node: RaftNode, settled: boolean): boolean {
    const { repair } = this;
    const { storage, logger, id, group, network } = this.#o;
    if (repair.phase === 'noting' && settled && !this.#notes.write(() => storage.setRepaired(group))) return false;
    if (!repair.advance(node, settled)) return false;
    if (repair.phase === 'whole') {
      this.#openings.accountForAll();
      storage.setRepaired(group);
      logger.info('the log is repaired; this node votes again', { event: 'log-repaired', replica: id });
      network.announce();
    } else logger.info('log repair is in progress', { replica: id, phase: repair.phase });
    return true;
  }

  hello(to: ReplicaId): PeerHello {
    const { id, storage, labels, founders } = this.#o;
    return {
      ...infoOf(this.#o.build),
      ...this.#o.circle(),
      founders: storage.identity.founders,
      cluster: this.membership.cluster,
      replica: id,
      uid: this.membership.uid,
      to,
      clientAddress: this.clientAddress,
      labels,
      peerAddress: founders.get(id) ?? '',
      blank: this.membership.standing !== 'member',
      knownUid: this.membership.knownUid(to),
      knownBoots: this.#openings.knownOf(to, this.membership.knownUid(to)),
      continues: this.#openings.continuedFrom(to),
      frameBytesMax: LIMITS.peerFrameBytesMax,
      term: this.#o.term(),
      damaged: this.repair.phase !== 'whole',
      boot: this.#openings.boot,
    };
  }

  judge(theirs: PeerHello, dialled: ReplicaId | null): Refusal | null {
    const { id, storage } = this.#o;
    const { uid, cluster, newestId } = this.membership;
    // Do this regardless of which id the peer dialled: a node that had joined loses its id along with its disk.
    if (this.#maySucceedItself && theirs.founders === storage.identity.founders) this.#judgeCaller(theirs);
    const memberUid = (other: ReplicaId) => this.membership.uidOf(other);
    const { founders } = storage.identity;
    const level = this.#o.level();
    return judgeHello({ founders, cluster, replica: id, uid, newestId, level, memberUid }, theirs, dialled);
  }

  onHello(hello: PeerHello): void {
    const peerAddress = hostPortOf(hello.peerAddress) === null ? '' : hello.peerAddress;
    const theirs = { ...hello, peerAddress };
    const { clientAddress, uid, levelMax, labels, damaged } = theirs;
    if (this.membership.uidOf(theirs.replica) === undefined) this.#newcomers.set(theirs.replica, peerAddress);
    const { trouble } = this.book.factsOf(theirs.replica);
    this.book.peers.set(theirs.replica, { clientAddress, peerAddress, uid, levelMax, labels, damaged, trouble });
    if (this.membership.onHello(theirs)) this.#notes.saveMembers();
    this.repair.onHello(theirs);
    const forgotten = this.#openings.onHello(theirs);
    if (forgotten !== '') this.#doubt(forgotten);
    else if (this.#openings.owesHello(theirs.replica)) this.#o.network.announce();
    this.admitIfKnown();
  }

  /**
   * Starts log repair and notifies the peers at once, so that leaders stop counting this node's earlier
   * acknowledgements.
   */
  #doubt(why: string): void {
    if (!this.repair.doubt(why)) return;
    const { storage, logger, network, onStanding, onDoubt, id } = this.#o;
    storage.incarnations.setRollbackSuspected(why);
    onDoubt();
    logger.error(
      'this node may have lost acknowledged writes; it does not vote until it has recovered them from its peers',
      {
        event: 'data-loss-suspected',
        replica: id,
        why,
      },
    );
    network.announce();
    onStanding();
  }

  onTrouble(id: ReplicaId, trouble: Trouble | null): void {
    const wasLetGo = this.#isLetGo;
    this.book.peers.set(id, { ...this.book.factsOf(id), trouble });
    if (this.#isLetGo && !wasLetGo) this.#o.logger.warn(this.#remarks.letGo, { event: 'removed' });
    this.#judgeTwins();
    if (trouble === null) return;
    const { by, code, about, why } = trouble;
    const facts = { replica: this.#o.id, peer: id, code, why };
    if (by === 'network') {
      this.#o.logger.info('a peer is unreachable', facts);
      return;
    }
    this.#o.logger.error(by === 'us' ? 'refused a peer' : 'a peer refused this node', facts);
    if (code !== 'ERAFT_REPLICA_UNKNOWN' || about !== this.#o.id || this.membership.standing !== 'blank') return;
    this.membership.disown();
    this.#disowned(why);
  }

  onListening(problem: string): void {
    this.#remarks.onListening(problem);
  }

  // SAFETY: a data directory was copied, and the copy runs alongside the original.
  // Claim:   of two processes with one directory id, at most one keeps voting and acknowledging. Otherwise they could
  //          cast their one vote twice.
  // Why:     a process stops participating for as long as a peer reports that the other process is connected there.
  // Assumes: the reporting peer has completed the handshake, or else any process at its address could disable this
  //          node. Also assumes that both processes reach a common peer. Since that is not guaranteed, copies must
  //          never be run (docs/operations.md).
  // Tested:  test/kv/copied-folder.test.ts
  #judgeTwins(): void {
    const { twin } = this.book;
    if (twin === this.#runsTwice) return;
    this.#runsTwice = twin;
    this.#o.onStanding();
  }

  #disowned(why: string): void {
    this.#remarks.disowned(why, this.membership.uid);
    this.#o.onStanding();
  }
}

/** Returns 16 random hexadecimal digits. */
export function drawId(random: Random): string {
  const half = (): string => (1 + Math.floor(random() * 0xffff_ffff)).toString(16).padStart(8, '0');
  return half() + half();
}
