import type { RaftDriver } from '../host/group.js';
import type { KvContext } from './context.js';
import { Gauge, type Pending } from './pending.js';
import type { Reads } from './reads/reads.js';
import { ReadServing } from './reads/serving.js';
import { Results } from './results.js';
import { Shard, type ShardsShared } from './shard.js';
import type { Gauges } from './status/metrics.js';

/**
 * The shards that have a replica on this node. Holds their shared state, and tracks which of them have pending work.
 */
export class LocalShards {
  readonly all = new Map<number, Shard>();
  readonly first: Shard;
  readonly shared: ShardsShared;
  readonly #context: KvContext;
  readonly #serving: ReadServing;
  /** The read queues that have work to do in this turn. */
  readonly #reading = new Set<Reads>();
  /** The shards that have requests waiting for a leader. */
  readonly #leaderless = new Set<Shard>();

  constructor(context: KvContext) {
    const { limits, machine, host } = context;
    const gauge = new Gauge(limits.readFramesMax, limits.readBytesMax);
    const aside = new Gauge(limits.readFramesMax, limits.readBytesMax);
    this.#context = context;
    this.#serving = new ReadServing(context, aside);
    this.shared = {
      proposals: new Gauge(limits.proposalFramesMax, limits.proposalBytesMax),
      loanSteps: new Gauge(Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY),
      waiting: new Gauge(limits.waitingFramesMax, limits.waitingBytesMax),
      keyless: new Gauge(limits.proposalFramesMax, limits.proposalBytesMax),
      watchers: new Gauge(limits.watchersMax, limits.readBytesMax),
      expectLeader: (shard) => this.#leaderless.add(shard),
      reads: { serving: this.#serving, gauge, aside, expect: (reads) => this.#reading.add(reads) },
      results: new Results(machine, (group) => this.all.get(group)?.writes),
    };
    this.first = this.add(host.group);
  }

  gauges(forwardsPending: number): Gauges {
    const { proposals, loanSteps, waiting, reads, watchers } = this.shared;
    return {
      proposalsInFlight: proposals.frames,
      loanStepsInFlight: loanSteps.frames,
      readsWaiting: reads.gauge.frames + reads.aside.frames,
      watchers: watchers.frames,
      framesWaitingForLeader: waiting.frames,
      forwardsPending,
    };
  }

  /** The shards whose keys are blocked by an unresolved transaction, for the status. At most 32 are listed. */
  get stuckLoans(): { shard: number; coordinator: number }[] {
    return [...this.all]
      .flatMap(([shard, { loans }]) => loans.awaitedHomes.map((home) => ({ shard, coordinator: home })))
      .slice(0, 32);
  }

  add(group: RaftDriver<Pending>): Shard {
    const shard = this.all.get(group.id) ?? new Shard(this.#context, this.shared, group);
    this.all.set(group.id, shard);
    return shard;
  }

  remove(group: number): void {
    const shard = this.all.get(group);
    this.all.delete(group);
    shard?.leave();
  }

  /** Resumes the reads that were paused by backpressure. */
  resume(): void {
    this.#serving.resume();
  }

  beforeTurn(): void {
    this.#serving.newTurn();
    for (const reads of this.#reading) reads.ask();
  }

  /** Responds to the writes and reads that are ready. Returns whether an apply was requested. */
  afterApply(): boolean {
    this.shared.results.drain(this.#context.host.progress.resultsBytes);
    let more = false;
    for (const reads of this.#reading) {
      if (reads.serve()) more = true;
      if (reads.isIdle) this.#reading.delete(reads);
    }
    this.#serving.serve();
    return more;
  }

  /** @param releaseWaiting - Routes the shard's waiting requests if it now has a leader. */
  tick(release: (shard: Shard) => void): void {
    for (const reads of this.#reading) reads.sweep();
    for (const shard of this.#leaderless) {
      shard.waiting.sweep();
      release(shard);
      if (shard.waiting.isEmpty) this.#leaderless.delete(shard);
    }
    this.#serving.sweep();
    this.#serving.resume();
  }
}
