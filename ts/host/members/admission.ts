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

/** Members call one that is away at least so often, and a little more. */
const CALLERS_MS = 4_000;

export interface AdmissionOptions {
  readonly id: ReplicaId;
  readonly group: number;
  /** The first members and where they listen for each other, this one included. */
  readonly founders: ReadonlyMap<ReplicaId, string>;
  readonly joined?: { readonly conf: GroupConf; readonly index: number } | undefined;
  readonly storage: Storage;
  readonly network: Network;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly clientAddress: string;
  readonly labels: Labels;
  /** Does this replica lead? */
  readonly leads: () => boolean;
  /** This node may have forgotten anything. */
  readonly onDoubt: () => void;
  /** Whether this replica takes part has changed. */
  readonly onStanding: () => void;
  /** Of the group, now. */
  readonly term: () => number;
  /** In force for whoever wants to connect. */
  readonly level: () => FeatureLevel;
  /** Who belongs to it, by all that is in its log. */
  readonly circle: () => Circle;
  readonly build: Build;
}

/** Who may take part: what replicas say of themselves at the handshake, what this disk holds of them, what is committed. */
export class Admission {
  readonly membership: Membership;
  readonly book: PeerBook;
  /** Where clients reach this replica. */
  clientAddress: string;
  readonly #o: AdmissionOptions;
  readonly repair: Repair;
  /** Who is connected and joined later than the records that are applied here tell, and its address. */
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
    this.#openings = new Openings(storage.openings, drawId(options.random));
    const { uid, blank, drawn } = storage.identity;
    const begun = saved.conf === undefined ? joined : undefined;
    this.membership = new Membership({
      ...{ id, uid, blank, drawn, build, saved: saved.conf },
      ...{ founders: [...founders.keys()], addresses: founders },
      joined: begun?.conf,
      index: begun?.index ?? saved.confIndex,
    });
    this.membership.cluster = storage.machine.cluster(options.group);
    this.#notes = new Notes({ ...options, membership: this.membership });
    this.#news = new ConfNews(this.membership, options.logger);
    if (saved.damaged !== undefined)
      options.logger.error('the log of this replica was damaged: it does not vote until it is repaired', {
        event: 'log-damaged',
        replica: id,
        where: saved.damaged.description,
      });
    this.repair = new Repair(saved.damaged, new Witnesses(id, this.membership.circle));
  }

  /** Does it vote, acknowledge and lead? */
  get takesPart(): boolean {
    return this.isAdmitted && this.#runsTwice === '';
  }

  /** Does time pass for it? While it runs twice, too: so a leader notices that it hears nobody, and steps down. */
  get isAdmitted(): boolean {
    const { standing } = this.membership;
    // A leader that was removed has somebody else lead first.
    return (standing === 'member' || (standing === 'removed' && this.#o.leads())) && !this.repair.asks;
  }

  /**
   * What its cluster takes it for. Who is removed while it is away never gets the record that says so. It hears it from the others
   * when it calls, but they have not shown who they are: so it is told to its operator, and changes nothing else.
   */
  get standing(): Standing {
    const { standing } = this.membership;
    return standing === 'member' && this.#isLetGo ? 'removed' : standing;
  }

  get #isLetGo(): boolean {
    const others = this.membership.ids.filter((peer) => peer !== this.#o.id);
    return 2 * others.filter((peer) => this.book.isLetGoBy(peer)).length > others.length;
  }

  /** What its operator should know; '' = nothing. */
  get remark(): string {
    return this.#remarks.of(this, this.#runsTwice, this.#isLetGo);
  }

  get mayCampaign(): boolean {
    return this.takesPart && (this.repair.phase === 'whole' || this.repair.phase === 'noting');
  }

  // SAFETY: which cluster this is.
  // Claim:   a cluster has one id, for as long as it lives, and no other cluster has it.
  // Why:     each blank record carries 16 bytes that its leader has drawn; the state machine takes those of the first one in
  //          the log, which is the first record that is ever committed, and keeps them: so all replicas know the same, after
  //          crashes and by snapshots, too. A cluster that is made of a backup takes those of its own first leader.
  // Rests:   nobody is told an id before the record is applied, and only what is committed is.
  // Checked: test/kv/cluster-id.test.ts
  /** Looks up the id of the cluster, until there is one. */
  findCluster(): void {
    const { membership } = this;
    if (membership.cluster !== '') return;
    membership.cluster = this.#o.storage.machine.cluster(this.#o.group);
    if (membership.cluster === '') return;
    this.#o.logger.info('this replica knows its cluster', { replica: this.#o.id, cluster: membership.cluster });
    this.#o.network.announce();
  }

  /** A conf record is committed. */
  onConf(corrected: readonly ReplicaId[]): void {
    this.#notes.saveMembers();
    this.repair.onMembers(this.membership.index);
    for (const id of corrected) this.#o.network.disconnect(id);
    this.meetMembers();
    const { standing } = this.membership;
    if (standing === 'removed') {
      this.#remarks.removed();
      this.#o.onStanding();
    } else if (standing === 'stranger') this.#disowned('a committed membership names another uid in its place');
  }

  /** Has the network connect with those who belong to the group, and with nobody else, nor with versions that are too old for it. */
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

  /** What is known of the members, and what a snapshot says of those of whom nothing is: what goes to the disk with it. */
  noting(conf: Uint8Array): Uint8Array {
    return conf.length === 0 ? this.membership.encode() : this.membership.noting(decodeGroupConf(conf));
  }

  /** The disk holds these bytes of `noting`, as of `index`. */
  onNoted(index: number, bytes: Uint8Array): void {
    this.membership.note(decodeGroupConf(bytes), index);
    this.repair.onMembers(index);
    this.meetMembers();
    if (this.membership.saved(bytes)) this.#o.network.announce();
  }

  /** Everything up to `ticket` is on disk. */
  saved(ticket: number): void {
    if (!this.#notes.saved(ticket)) return;
    this.#o.network.announce();
    this.admitIfKnown();
  }

  /** Who has just joined notes what it was told, and takes part when that is on disk. */
  begin(): void {
    if (this.membership.knownUid(this.membership.id) === null && !this.membership.isFounding) this.#notes.saveMembers();
    this.meetMembers();
    this.admitIfKnown();
  }

  // SAFETY: the first replica of a cluster that began as a store alone, started with its old options on an emptied disk.
  // Claim:   it does not begin another cluster in the place of the one that it belonged to, if a member of that one runs.
  // Why:     the others call it again and again, and name the folder that they know. So it waits for callers before it begins.
  // Not:     a proof. When nobody calls, it cannot be told from a new store: `mustExist` can (docs/operations.md).
  // Checked: test/kv/members-hazards.test.ts
  /** Is this a new store alone, which others could join, or have joined long ago? */
  get #maySucceedItself(): boolean {
    const { id, founders } = this.#o;
    const { standing, isFounding } = this.membership;
    return standing === 'blank' && isFounding && founders.size === 1 && founders.get(id) !== '';
  }

  #judgeCaller({ replica, knownUid }: PeerHello): void {
    if (knownUid === null || knownUid === this.membership.uid) return;
    this.#isSucceeded = true;
    this.membership.disown();
    this.#disowned(`replica ${replica} belongs to a cluster that knows another folder in this place`);
  }

  /** @throws EraftError when that cannot be noted; with others there, a full disk is waited for instead */
  admitIfKnown(): void {
    const isEarly = this.#maySucceedItself && this.#o.clock.now() - this.#began < CALLERS_MS;
    if (isEarly || this.#isSucceeded) return;
    if (!this.membership.mayBeAdmitted || !this.#notes.write(() => this.#o.storage.setMemberKnown())) return;
    this.membership.admit();
    this.#o.logger.info('this replica takes part from now on', { replica: this.#o.id });
    this.#o.network.announce();
    this.#o.onStanding();
  }

  /** At each tick: what there was no space for is tried again. */
  goOnWithNotes(): void {
    if (this.#notes.isOwed || this.#maySucceedItself) this.admitIfKnown();
  }

  /** A log that was damaged becomes whole step by step. True: there was one. `settled`: all that the core decided is on this disk. */
  goOnWithRepair(node: RaftNode, settled: boolean): boolean {
    const { repair } = this;
    const { storage, logger, id, group, network } = this.#o;
    if (repair.phase === 'noting' && settled && !this.#notes.write(() => storage.setRepaired(group))) return false;
    if (!repair.advance(node, settled)) return false;
    if (repair.phase === 'whole') {
      this.#openings.accountForAll();
      storage.setRepaired(group);
      logger.info('the log is repaired: this replica votes again', { event: 'log-repaired', replica: id });
      network.announce();
    } else logger.info('the damaged log of this replica is being repaired', { replica: id, phase: repair.phase });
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
    // Whomever they call here: a replica that has joined them has forgotten its id with everything else.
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

  /** The others are told at once: a leader must not count what this replica has acknowledged before. */
  #doubt(why: string): void {
    if (!this.repair.doubt(why)) return;
    const { storage, logger, network, onStanding, onDoubt, id } = this.#o;
    storage.openings.setDoubt(why);
    onDoubt();
    logger.error(
      'this replica may have forgotten confirmed writes: it does not vote until the others have given them back',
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
      this.#o.logger.info('a peer cannot be reached', facts);
      return;
    }
    this.#o.logger.error(by === 'us' ? 'a peer was refused' : 'a peer refuses this replica', facts);
    if (code !== 'ERAFT_REPLICA_UNKNOWN' || about !== this.#o.id || this.membership.standing !== 'blank') return;
    this.membership.disown();
    this.#disowned(why);
  }

  onListening(problem: string): void {
    this.#remarks.onListening(problem);
  }

  // SAFETY: a data folder that was copied, and runs beside its original.
  // Claim:   of two processes with one uid, at most one votes and acknowledges for long: who is told by a peer that the other one is
  //          connected there takes no part until that is over. Both would otherwise give the one vote that they have.
  // Rests:   the peer has shown who it is (`proven`); else anybody at its address could silence this replica.
  // Not:     a proof. Two processes that reach no common peer do not learn of each other: so copies must not be run
  //          (docs/operations.md).
  // Checked: test/kv/copied-folder.test.ts.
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

/** 16 random hex digits. */
export function drawId(random: Random): string {
  const half = (): string => (1 + Math.floor(random() * 0xffff_ffff)).toString(16).padStart(8, '0');
  return half() + half();
}
