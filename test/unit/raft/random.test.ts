// A randomized test of the Raft core. Each run injects random faults and checks safety after every step (checker.ts).
// It then removes all faults and checks that the cluster makes progress.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../../ts/base/random.js';
import { HEALTH } from '../../../ts/raft/index.js';
import { consecutiveSeeds } from '../../support/seeds.js';
import { SafetyChecker } from './checker.js';
import { isReadRoundMessage, TestCluster, type TestReplica, type WireMessage } from './harness.js';

/** Few runs reach a joint configuration. With 60, some values of ERAFT_SEED missed the totals of the last test. */
const SEEDS = 180;
const STEPS = 1_500;
const TICKS_TO_RECOVER = 200;
/** The number of additional replicas that membership changes can add. */
const SPARE_REPLICAS = 6;

/** One run: a cluster with random settings, driven by a seeded PRNG. */
class RandomRun {
  readonly cluster: TestCluster;
  readonly checker: SafetyChecker;
  readonly #random: () => number;
  readonly #ids: readonly number[];
  /** Ids that have been in the configuration. An id is never reused. */
  readonly #usedIds: Set<number>;
  readonly #changesMembership: boolean;
  #proposalCount = 0;
  #readCount = 0;
  #lastConfirmedRead = 0;
  /** Copies of read round messages, which can arrive at any later time, even across a partition. */
  readonly #delayedRounds: WireMessage[] = [];
  jointReads = 0;
  snapshotsInstalled = 0;
  confChanges = 0;

  constructor(seed: number) {
    const random = seededRandom(seed);
    this.#random = random;
    const size = [1, 2, 3, 3, 3, 4, 5, 5][Math.floor(random() * 8)] as number;
    const voters = Array.from({ length: size }, (_, i) => i + 1);
    const nonMembers = random() < 0.5 ? [] : Array.from({ length: SPARE_REPLICAS }, (_, i) => size + i + 1);
    this.#ids = [...voters, ...nonMembers];
    this.#usedIds = new Set(voters);
    this.#changesMembership = nonMembers.length > 0;
    this.cluster = new TestCluster({
      voters,
      nonMembers,
      slowDisks: true,
      electionTicks: 5,
      electionJitter: () => Math.floor(random() * 5),
      inflightMessagesMax: 1 + Math.floor(random() * 4),
      appendBytesMax: 100 + Math.floor(random() * 400),
      uncommittedBytesMax: 3_000,
      // Throttles a lagging follower that the quorum does not need.
      catchUpBytesPerTick: random() < 0.5 ? 1_000_000_000 : 1_000,
      // The leader retains the log for a follower that lags by at most this much.
      catchUpBytesMax: random() < 0.5 ? 1_000_000_000 : 1_000,
      preVote: random() < 0.7,
      checkQuorum: random() < 0.7,
      onEvent: (event) => {
        if (event.kind === 'ready' && event.ready.install !== null) this.snapshotsInstalled += 1;
        if (event.kind === 'send' && isReadRoundMessage(event.message)) this.#delayedRounds.push(event.message);
        if (event.kind === 'read' && event.result.index !== undefined) {
          this.#lastConfirmedRead = event.result.context;
          if (this.cluster.raft(event.id).conf.isJoint) this.jointReads += 1;
        }
        this.checker.observe(event);
      },
    });
    for (const replica of this.cluster.replicas.values()) replica.announcesCommit = random() < 0.5;
    this.checker = new SafetyChecker(this.cluster);
  }

  /** Performs one random action, and sometimes another that concerns reads, then checks safety. */
  step(): void {
    const replica = this.cluster.replica(this.#pick(this.#ids));
    this.#randomAction(replica);
    this.#randomReadAction();
    for (const id of this.#ids) this.cluster.replica(id).processReady();
    this.checker.check();
  }

  /**
   * Performs one action, chosen by a roll from 0 to 100. A crashed replica can only restart. `tick(true)` simulates the
   * first tick after a process pause.
   */
  #randomAction(replica: TestReplica): void {
    const roll = this.#random() * 100;
    if (roll < 40) this.#deliver();
    else if (roll < 45) this.#dropMessages();
    else if (roll < 46.5) this.cluster.heal();
    else if (roll < 48) this.cluster.partition(replica.id, this.#pick(this.#ids));
    else if (!replica.alive) this.#random() < 0.2 && replica.restart();
    else if (roll < 62) this.#completeWrites(replica);
    else if (roll < 80) replica.raft.tick(this.#random() < 0.05);
    else if (roll < 85) this.#changeMembers(replica);
    else if (roll < 92) this.#propose(replica);
    else if (roll < 93.5) replica.raft.onUnreachable(this.#pick(this.#ids));
    else if (roll < 96) this.#compact();
    else if (roll < 98) this.#transferSnapshots();
    else if (roll < 99) replica.raft.setHealth(this.#pick(HEALTH));
    else this.#crash(replica);
  }

  /**
   * Delivers a message from a random link (the queue from one replica to another), sometimes out of order. Sometimes
   * the message also stays queued, to be delivered again.
   */
  #deliver(): void {
    const link = this.#pickLink();
    if (link === undefined) return;
    const at = this.#random() < 0.8 ? 0 : Math.floor(this.#random() * link.length);
    const message = link[at] as WireMessage;
    if (this.#random() < 0.95) link.splice(at, 1);
    this.cluster.replica(message.to).step(message);
  }

  #dropMessages(): void {
    const link = this.#pickLink();
    link?.splice(Math.floor(this.#random() * link.length), 1 + Math.floor(this.#random() * 3));
  }

  /** Makes some writes durable, and tells the Raft core about them, sometimes late or out of order. */
  #completeWrites(replica: TestReplica): void {
    replica.completeWrites(1 + Math.floor(this.#random() * 3));
    if (this.#random() < 0.2) replica.pendingNotifications.reverse();
    // Reports all completed writes, or sometimes only one.
    replica.notifyDurable(this.#random() < 0.8 ? undefined : 1);
  }

  #propose(replica: TestReplica): void {
    if (replica.raft.role !== 'leader') return;
    this.#proposalCount += 1;
    replica.propose(`${this.#proposalCount}`, 60 + Math.floor(this.#random() * 200));
  }

  /** Acts on any replica that considers itself the leader, which includes those that have been replaced. */
  #randomReadAction(): void {
    const leaders = [...this.cluster.replicas.values()].filter(({ alive, raft }) => alive && raft.role === 'leader');
    const roll = this.#random() * 100;
    if (roll < 10) this.#deliverDelayedRound();
    else if (leaders.length === 0) return;
    else if (roll < 14) this.#read(this.#pick(leaders));
    else if (roll < 16) this.#pick(leaders).raft.askAllVoters();
    else if (roll < 20) this.#pick(leaders).raft.announceCommit();
    // A joint configuration is brief, so few reads would meet one at the rate above.
    else if (roll < 45) for (const leader of leaders) if (leader.raft.conf.isJoint) this.#read(leader);
  }

  #read(replica: TestReplica): void {
    this.#readCount += 1;
    this.checker.onReadRequested(this.#readCount);
    replica.raft.readIndex(this.#readCount);
  }

  /** Delivers a copy of a recent read round message, or of one from any time in the run. */
  #deliverDelayedRound(): void {
    if (this.#delayedRounds.length === 0) return;
    const message = this.#pick(this.#random() < 0.5 ? this.#delayedRounds.slice(-8) : this.#delayedRounds);
    this.cluster.replica(message.to).step(message);
  }

  /** Proposes a random membership change. It either only adds learners, or promotes learners and removes voters. */
  #changeMembers(replica: TestReplica): void {
    if (replica.raft.role !== 'leader' || !this.#changesMembership) return;
    const { voters, learners } = replica.raft.conf;
    const newLearners = this.#ids.filter((id) => !this.#usedIds.has(id) && this.#random() < 0.3);
    const promoted = learners.filter(() => this.#random() < 0.6);
    const staying = [...voters, ...promoted].filter(() => this.#random() < 0.8);
    const target = {
      voters: newLearners.length > 0 || staying.length === 0 ? voters : staying,
      learners: [...learners.filter((id) => newLearners.length > 0 || !promoted.includes(id)), ...newLearners],
    };
    // `changeMembers` returns the reason for a rejection, or null on success.
    if (replica.changeMembers(target) !== null) return;
    this.confChanges += 1;
    for (const id of newLearners) this.#usedIds.add(id);
  }

  /**
   * Compacts applied entries on every replica. `compactionLimit` is the highest index that can be compacted without
   * discarding entries that a follower needs. This often ignores it, as a node does when its log is too long, so that
   * followers need snapshots.
   */
  #compact(): void {
    const ignoreLimit = this.#random() < 0.7;
    for (const replica of this.cluster.replicas.values()) {
      if (!replica.alive || replica.raft.installing) continue;
      const maxIndex = Math.min(replica.applied, replica.disk.records.at(-1)?.index ?? 0);
      const index = ignoreLimit
        ? maxIndex - Math.floor(this.#random() * 2)
        : Math.min(maxIndex, replica.raft.compactionLimit);
      if (index > replica.disk.compacted.index) replica.compact(index);
    }
  }

  /** Completes or fails the requested snapshot transfers, and sometimes fails a pending install. */
  #transferSnapshots(): void {
    const roll = this.#random();
    for (const replica of this.cluster.replicas.values()) {
      const [to] = replica.snapshotRequests;
      if (roll < 0.1 && replica.pendingWrites.some((w) => w.install !== null)) replica.failInstall();
      if (to === undefined) continue;
      if (roll < 0.8) this.#offerSnapshot(replica, to);
      else {
        replica.snapshotRequests.delete(to);
        replica.raft.onSnapshotFailed(to);
      }
    }
  }

  /**
   * Offers a snapshot at the applied index, or at a random index from `firstIndex - 1` (the last compacted entry) up to
   * it.
   */
  #offerSnapshot(replica: TestReplica, to: number): void {
    const { firstIndex } = replica.raft;
    const index =
      this.#random() < 0.5
        ? replica.applied
        : firstIndex - 1 + Math.floor(this.#random() * (replica.applied - firstIndex + 2));
    replica.offerSnapshot(to, index);
  }

  /**
   * Crashes the replica after some of its pending writes. The next write may be torn, so that only its hard state
   * survives.
   */
  #crash(replica: TestReplica): void {
    replica.completeWrites(Math.floor(this.#random() * (replica.pendingWrites.length + 1)));
    replica.crash(this.#random() < 0.5 ? 'keep-hard-state' : undefined);
  }

  #pickLink(): WireMessage[] | undefined {
    const links = [...this.cluster.links.values()].filter((l) => l.length > 0);
    return links.length > 0 ? this.#pick(links) : undefined;
  }

  #pick<T>(items: readonly T[]): T {
    return items[Math.floor(this.#random() * items.length)] as T;
  }

  /** Removes all faults, and asserts that a leader confirms a read and replicates a proposal to all members. */
  recover(): void {
    this.cluster.heal();
    for (const replica of this.cluster.replicas.values()) {
      if (!replica.alive) replica.restart();
      replica.raft.setHealth('healthy');
      replica.announcesCommit = true;
    }
    for (let tick = 0; tick < TICKS_TO_RECOVER; tick++) {
      for (const id of this.#ids) {
        this.cluster.tick(id);
        for (const to of this.cluster.replica(id).snapshotRequests) this.cluster.replica(id).offerSnapshot(to);
      }
      this.cluster.stabilize();
      this.checker.check();
      if (this.#tryToReplicate()) return;
    }
    assert.fail(`no proposal and read succeeded within ${TICKS_TO_RECOVER} ticks after the faults ended`);
  }

  #tryToReplicate(): boolean {
    const leader = [...this.cluster.replicas.values()].find(
      (replica) => replica.alive && replica.raft.role === 'leader',
    );
    if (leader === undefined) return false;
    // Stop removed replicas. They may not know that they were removed, and without pre-vote they would disrupt the
    // group forever.
    if (leader.raft.confIsCommitted && !leader.raft.conf.isJoint) {
      for (const replica of this.cluster.replicas.values()) if (!leader.raft.conf.includes(replica.id)) replica.crash();
    }
    this.#proposalCount += 1;
    const index = leader.propose(`${this.#proposalCount}`);
    this.#read(leader);
    this.cluster.stabilize();
    this.checker.check();
    const isAppliedByAllMembers = [...this.cluster.replicas.values()].every(
      (replica) => replica.applied >= index || !leader.raft.conf.includes(replica.id),
    );
    const isReadConfirmed = this.#lastConfirmedRead === this.#readCount;
    return index > 0 && isReadConfirmed && isAppliedByAllMembers && leader.raft.role === 'leader';
  }
}

const committed: number[] = [];
const reads: number[] = [];
let snapshotsInstalled = 0;
let confChanges = 0;
let jointReads = 0;

for (const seed of consecutiveSeeds(SEEDS)) {
  test(`under random faults, safety holds and the group recovers afterwards, seed ${seed}`, () => {
    const run = new RandomRun(seed);
    for (let step = 0; step < STEPS; step++) run.step();
    run.recover();
    committed.push(run.checker.committed);
    reads.push(run.checker.checkedReads);
    snapshotsInstalled += run.snapshotsInstalled;
    confChanges += run.confChanges;
    jointReads += run.jointReads;
  });
}

test('across all seeds, the runs exercise commits, reads, membership changes and snapshots', () => {
  const sum = (numbers: readonly number[]) => numbers.reduce((a, b) => a + b, 0);
  assert.ok(sum(committed) > 10 * SEEDS, `${sum(committed)} entries committed in ${SEEDS} runs`);
  assert.ok(sum(reads) > 5 * SEEDS, `${sum(reads)} reads confirmed in ${SEEDS} runs`);
  assert.ok(jointReads > SEEDS / 10, `${jointReads} reads confirmed in a joint configuration in ${SEEDS} runs`);
  assert.ok(confChanges > SEEDS / 3, `${confChanges} membership changes in ${SEEDS} runs`);
  assert.ok(snapshotsInstalled > SEEDS, `${snapshotsInstalled} snapshots installed in ${SEEDS} runs`);
});
