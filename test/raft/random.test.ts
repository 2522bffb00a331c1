// A randomized test of the Raft core. Each run injects random faults and checks safety after every step (checker.ts).
// It then removes all faults and checks that the cluster makes progress.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../ts/base/random.js';
import { HEALTH } from '../../ts/raft/index.js';
import { consecutiveSeeds } from '../support/seeds.js';
import { Checker } from './checker.js';
import { Cluster, type Member, type WireMessage } from './harness.js';

const SEEDS = 60;
const STEPS = 1_500;
const TICKS_TO_RECOVER = 200;
/** The number of additional replicas that membership changes can add. */
const SPARE = 6;

/** One run: a cluster with random settings, driven by a seeded PRNG. */
class Storm {
  readonly cluster: Cluster;
  readonly checker: Checker;
  readonly #random: () => number;
  readonly #ids: readonly number[];
  /** Ids that have been in the configuration. An id is never reused. */
  readonly #used: Set<number>;
  readonly #changes: boolean;
  #proposed = 0;
  #asked = 0;
  installed = 0;
  changes = 0;

  constructor(seed: number) {
    const random = seededRandom(seed);
    this.#random = random;
    const size = [1, 2, 3, 3, 3, 4, 5, 5][Math.floor(random() * 8)] as number;
    const voters = Array.from({ length: size }, (_, i) => i + 1);
    const spare = random() < 0.5 ? [] : Array.from({ length: SPARE }, (_, i) => size + i + 1);
    this.#ids = [...voters, ...spare];
    this.#used = new Set(voters);
    this.#changes = spare.length > 0;
    this.cluster = new Cluster({
      voters,
      spare,
      slowDisks: true,
      electionTicks: 5,
      electionJitter: () => Math.floor(random() * 5),
      inflightMessagesMax: 1 + Math.floor(random() * 4),
      appendBytesMax: 100 + Math.floor(random() * 400),
      uncommittedBytesMax: 3_000,
      catchUpBytesPerTick: random() < 0.5 ? 1_000_000_000 : 1_000,
      catchUpBytesMax: random() < 0.5 ? 1_000_000_000 : 1_000,
      preVote: random() < 0.7,
      checkQuorum: random() < 0.7,
      onEvent: (e) => {
        if (e.kind === 'ready' && e.ready.install !== null) this.installed += 1;
        this.checker.observe(e);
      },
    });
    this.checker = new Checker(this.cluster);
  }

  /** Performs one random action, then checks safety. */
  step(): void {
    const member = this.cluster.member(this.#pick(this.#ids));
    this.#happen(member);
    for (const id of this.#ids) this.cluster.member(id).process();
    this.checker.check();
  }

  #happen(member: Member): void {
    const dice = this.#random() * 100;
    if (dice < 40) this.#deliver();
    else if (dice < 45) this.#lose();
    else if (dice < 46.5) this.cluster.heal();
    else if (dice < 48) this.cluster.cut(member.id, this.#pick(this.#ids));
    else if (!member.alive) this.#random() < 0.2 && member.restart();
    else if (dice < 62) this.#sync(member);
    else if (dice < 80) member.node.tick(this.#random() < 0.05);
    else if (dice < 85) this.#change(member);
    else if (dice < 92) this.#ask(member);
    else if (dice < 93.5) member.node.onUnreachable(this.#pick(this.#ids));
    else if (dice < 96) this.#compact();
    else if (dice < 98) this.#snapshot();
    else if (dice < 99) member.node.setHealth(this.#pick(HEALTH));
    else this.#crash(member);
  }

  /** Delivers a random message, sometimes out of order. Sometimes it also stays queued, as a duplicate. */
  #deliver(): void {
    const link = this.#link();
    if (link === undefined) return;
    const at = this.#random() < 0.8 ? 0 : Math.floor(this.#random() * link.length);
    const m = link[at] as WireMessage;
    if (this.#random() < 0.95) link.splice(at, 1);
    this.cluster.member(m.to).step(m);
  }

  #lose(): void {
    const link = this.#link();
    link?.splice(Math.floor(this.#random() * link.length), 1 + Math.floor(this.#random() * 3));
  }

  #sync(member: Member): void {
    member.complete(1 + Math.floor(this.#random() * 3));
    if (this.#random() < 0.2) member.reports.reverse();
    member.report(this.#random() < 0.8 ? undefined : 1);
  }

  #ask(member: Member): void {
    if (member.node.role !== 'leader') return;
    this.#proposed += 1;
    member.propose(`${this.#proposed}`, 60 + Math.floor(this.#random() * 200));
    if (this.#random() < 0.5) return;
    this.#asked += 1;
    this.checker.asked(this.#asked);
    member.node.readIndex(this.#asked);
  }

  /** Proposes a random membership change that adds learners, promotes learners or removes voters. */
  #change(member: Member): void {
    if (member.node.role !== 'leader' || !this.#changes) return;
    const { voters, learners } = member.node.conf;
    const newcomers = this.#ids.filter((id) => !this.#used.has(id) && this.#random() < 0.3);
    const promoted = learners.filter(() => this.#random() < 0.6);
    const staying = [...voters, ...promoted].filter(() => this.#random() < 0.8);
    const wanted = {
      voters: newcomers.length > 0 || staying.length === 0 ? voters : staying,
      learners: [...learners.filter((id) => newcomers.length > 0 || !promoted.includes(id)), ...newcomers],
    };
    if (member.change(wanted) !== null) return;
    this.changes += 1;
    for (const id of newcomers) this.#used.add(id);
  }

  /**
   * Compacts applied entries. It often ignores the compaction limit, as a node does when its log is too long, so that
   * followers need snapshots.
   */
  #compact(): void {
    const hard = this.#random() < 0.7;
    for (const member of this.cluster.members.values()) {
      if (!member.alive || member.node.installing) continue;
      const most = Math.min(member.applied, member.disk.records.at(-1)?.index ?? 0);
      const index = hard ? most - Math.floor(this.#random() * 2) : Math.min(most, member.node.compactionLimit);
      if (index > member.disk.compacted.index) member.compact(index);
    }
  }

  /** Completes or fails the requested snapshot transfers, and sometimes fails a pending install. */
  #snapshot(): void {
    const dice = this.#random();
    for (const member of this.cluster.members.values()) {
      const [to] = member.needs;
      if (dice < 0.1 && member.writes.some((w) => w.install !== null)) member.failInstall();
      if (to === undefined) continue;
      if (dice < 0.8) this.#offer(member, to);
      else {
        member.needs.delete(to);
        member.node.onSnapshotFailed(to);
      }
    }
  }

  /** Offers a snapshot at the applied index, or an older one. */
  #offer(member: Member, to: number): void {
    const { firstIndex } = member.node;
    const index =
      this.#random() < 0.5
        ? member.applied
        : firstIndex - 1 + Math.floor(this.#random() * (member.applied - firstIndex + 2));
    member.offer(to, index);
  }

  #crash(member: Member): void {
    member.complete(Math.floor(this.#random() * (member.writes.length + 1)));
    member.crash(this.#random() < 0.5 ? 'keep-hard-state' : undefined);
  }

  #link(): WireMessage[] | undefined {
    const links = [...this.cluster.links.values()].filter((l) => l.length > 0);
    return links.length > 0 ? this.#pick(links) : undefined;
  }

  #pick<T>(from: readonly T[]): T {
    return from[Math.floor(this.#random() * from.length)] as T;
  }

  /** Removes all faults, and asserts that a leader is elected and replicates a proposal to all members. */
  recover(): void {
    this.cluster.heal();
    for (const member of this.cluster.members.values()) {
      if (!member.alive) member.restart();
      member.node.setHealth('well');
    }
    for (let tick = 0; tick < TICKS_TO_RECOVER; tick++) {
      for (const id of this.#ids) {
        this.cluster.tick(id);
        for (const to of this.cluster.member(id).needs) this.cluster.member(id).offer(to);
      }
      this.cluster.settle();
      this.checker.check();
      if (this.#serves()) return;
    }
    assert.fail(`no proposal was replicated within ${TICKS_TO_RECOVER} ticks after the faults ended`);
  }

  #serves(): boolean {
    const leader = [...this.cluster.members.values()].find((m) => m.alive && m.node.role === 'leader');
    if (leader === undefined) return false;
    // Stop removed replicas. They may not know that they were removed, and without pre-vote they would disrupt the
    // group forever.
    if (leader.node.confIsCommitted && !leader.node.conf.isJoint) {
      for (const m of this.cluster.members.values()) if (!leader.node.conf.includes(m.id)) m.crash();
    }
    this.#proposed += 1;
    const index = leader.propose(`${this.#proposed}`);
    this.cluster.settle();
    this.checker.check();
    const applied = [...this.cluster.members.values()].every(
      (m) => m.applied >= index || !leader.node.conf.includes(m.id),
    );
    return index > 0 && applied && leader.node.role === 'leader';
  }
}

const committed: number[] = [];
const reads: number[] = [];
let installed = 0;
let changes = 0;

for (const seed of consecutiveSeeds(SEEDS)) {
  test(`under random faults, safety holds and the group recovers afterwards, seed ${seed}`, () => {
    const storm = new Storm(seed);
    for (let step = 0; step < STEPS; step++) storm.step();
    storm.recover();
    committed.push(storm.checker.committed);
    reads.push(storm.checker.reads);
    installed += storm.installed;
    changes += storm.changes;
  });
}

test('across all seeds, the runs exercise commits, reads, membership changes and snapshots', () => {
  const sum = (numbers: readonly number[]) => numbers.reduce((a, b) => a + b, 0);
  assert.ok(sum(committed) > 10 * SEEDS, `${sum(committed)} entries committed in ${SEEDS} runs`);
  assert.ok(sum(reads) > SEEDS, `${sum(reads)} reads confirmed in ${SEEDS} runs`);
  assert.ok(changes > SEEDS / 3, `${changes} membership changes in ${SEEDS} runs`);
  assert.ok(installed > SEEDS, `${installed} snapshots installed in ${SEEDS} runs`);
});
