// Makes long operations overlap with each other and with faults, and counts the pairs that a run reaches.
//
// Independent random events rarely fall into the same few milliseconds on the same node. So whenever an operation
// enters a phase, the scheduler may start further activities during that phase, aimed at the operation's nodes. It knows
// no particular sequence, and prefers the pairs that the run has not reached yet.
import type { Prng } from '../../../ts/simulation/prng.js';
import type { SimulationContext } from '../faults/context.js';
import { isReached, type PairCounts } from './coverage.js';
import { type Activity, FAULT_KINDS, isOperation, operationOf, type Phase, phasesOf } from './names.js';
import type { ActivePhase } from './phases.js';
import type { Focus } from './starters.js';

/** The mean time between operations that start regardless of the others. */
const OPERATION_EVERY_MS = 1_200;
/** The mean time between the activities that follow the first one of a phase. */
const ACTIVITY_EVERY_MS = 400;
/** The mean time between attempts at the pairs that the run lacks. Some are possible only for short periods. */
const MISSING_PAIR_EVERY_MS = 100;
/**
 * When a phase begins, a random activity starts. The same phase then triggers none for this mean time, divided by its
 * operation's weight, so that frequent phases cannot dominate.
 */
const PHASE_PAUSE_MS = 4_000;
/**
 * The mean pauses after a fault, and after damage to a store or a log. Without them, the cluster would rarely be well
 * enough to serve its clients, or to bring an operation to its later phases. The pause after a split spreads the few
 * splits of a run over its length.
 */
const PAUSES_MS = {
  fault: 1_500,
  rebuild: 3_500,
  replacement: 1_500,
  split: 1_500,
  divergence: 2_500,
  'dead-node': 4_000,
  rollback: 500,
} as const;
/** The cluster gets this long to form and to receive some data, before the activities in `PAUSES_MS` may start. */
const START_DELAY_MS = 1_500;
/** The time of one early split, which is exempt from `START_DELAY_MS`. */
const FIRST_SPLIT_MS = 1_000;
/** A decommissioning often rules out damage to a log, so the first one waits up to this long for a replacement. */
const DECOMMISSION_DELAY_MAX_MS = 5_000;
/** How often each operation is chosen, both to start and to be disturbed. Those that delete data weigh most. */
const WEIGHTS: Partial<Record<Activity, number>> = {
  rebuild: 4,
  move: 3,
  replacement: 3,
  'dead-node': 3,
  rollback: 3,
  split: 2,
  decommission: 2,
};
/** The phases whose beginnings measure how much of the control plane a run exercises. */
const COUNTED_PHASES: readonly Phase[] = [
  'snapshot/sending',
  'move/joint',
  'split/creating-replicas',
  'rebuild/confirming',
];

export interface OverlapSchedulerDeps {
  readonly sim: SimulationContext;
  readonly prng: Prng;
  /** Returns false if the activity is not possible now. */
  readonly start: (activity: Activity, focus: Focus) => boolean;
  readonly trace: (text: string) => void;
}

const weightOf = (activity: Activity): number => WEIGHTS[activity] ?? 1;
const keyOf = ({ phase, subject }: ActivePhase): string => `${phase} of ${subject}`;

function pauseAfter(activity: Activity): keyof typeof PAUSES_MS | undefined {
  if (activity in PAUSES_MS) return activity as keyof typeof PAUSES_MS;
  return isOperation(activity) ? undefined : 'fault';
}

export class OverlapScheduler {
  readonly pairs: PairCounts = {};
  /** How many of `COUNTED_PHASES` have begun. */
  longOperations = 0;
  readonly #deps: OverlapSchedulerDeps;
  #active = new Map<string, ActivePhase>();
  readonly #pausedUntil = new Map<Phase, number>();
  readonly #allowedAt = new Map<keyof typeof PAUSES_MS, number>();
  #decommissionAllowedAt = 0;

  constructor(deps: OverlapSchedulerDeps) {
    this.#deps = deps;
  }

  start(): void {
    const { sim, prng } = this.#deps;
    const { overlaps } = sim.options;
    if (overlaps.length === 0) return;
    this.#decommissionAllowedAt = prng.between(0, DECOMMISSION_DELAY_MAX_MS);
    // Most operations need shards, which a damaged cluster is slow to create.
    if (overlaps.includes('split')) sim.schedule(FIRST_SPLIT_MS, () => this.#deps.start('split', { nodes: [] }));
    this.#repeat(OPERATION_EVERY_MS, () =>
      this.#ranked(overlaps.filter(isOperation), weightOf).some((operation) =>
        this.#tryStart(operation, { nodes: [] }),
      ),
    );
    this.#repeat(ACTIVITY_EVERY_MS, () => {
      const [active] = this.#ranked([...this.#active.values()], ({ phase }) => weightOf(operationOf(phase)) ** 3);
      if (active !== undefined) this.#startDuring(active);
    });
    this.#repeat(MISSING_PAIR_EVERY_MS, () => this.#startMissingPair([...this.#active.values()]));
  }

  #repeat(meanIntervalMs: number, run: () => void): void {
    const { sim, prng } = this.#deps;
    sim.schedule(prng.exponential(meanIntervalMs), () => {
      if (sim.isHealed) return;
      run();
      this.#repeat(meanIntervalMs, run);
    });
  }

  /** Receives the phases that are in progress. */
  update(phases: readonly ActivePhase[]): void {
    const previous = this.#active;
    this.#active = new Map(phases.map((active) => [keyOf(active), active]));
    for (const [key, active] of this.#active) {
      if (previous.has(key)) continue;
      this.#deps.trace(`${key} begins`);
      if (COUNTED_PHASES.includes(active.phase)) this.longOperations++;
      const operation = operationOf(active.phase);
      const isSame = (other: ActivePhase) => other.subject === active.subject && operationOf(other.phase) === operation;
      if (![...previous.values()].some(isSame)) this.#count(operation, [...previous.values()]);
      if (operation === 'replacement') this.#decommissionAllowedAt = 0;
      this.#onPhaseBegun(active);
    }
  }

  /** Called when a fault is injected, or an operation is requested. `update` counts those that begin on their own. */
  onStarted(activity: Activity): void {
    this.#count(activity, [...this.#active.values()]);
  }

  #count(activity: Activity, during: readonly ActivePhase[]): void {
    for (const phase of new Set(during.map(({ phase }) => phase))) {
      const pair = `${activity} during ${phase}` as const;
      this.pairs[pair] = (this.pairs[pair] ?? 0) + 1;
    }
  }

  #onPhaseBegun(active: ActivePhase): void {
    const { sim, prng } = this.#deps;
    if (sim.options.overlaps.length === 0) return;
    sim.schedule(0, () => this.#disturbNewPhase(active));
    if (sim.now() < (this.#pausedUntil.get(active.phase) ?? 0)) return;
    this.#pausedUntil.set(
      active.phase,
      sim.now() + prng.exponential(PHASE_PAUSE_MS / weightOf(operationOf(active.phase))),
    );
    sim.schedule(0, () => this.#startDuring(active));
  }

  /**
   * Tries a missing pair as soon as a phase begins. If the phase has seen no fault yet, may also inject one regardless
   * of `PAUSES_MS`. Short phases would otherwise mostly fall into the pause after a fault, or between two attempts.
   */
  #disturbNewPhase(active: ActivePhase): void {
    const { sim, prng, start } = this.#deps;
    if (sim.isHealed || sim.now() < START_DELAY_MS) return;
    // Damage to a second log is rarely possible once the new node has begun to join, which is before the pause ends.
    if (active.phase === 'replacement/stopped' && !isReached(this.pairs, ['replacement'], [active.phase]))
      this.#allowedAt.delete('replacement');
    this.#startMissingPair([active]);
    if (isReached(this.pairs, FAULT_KINDS, [active.phase]) || prng.chance(0.6)) return;
    prng.shuffled(sim.options.overlaps).some((activity) => !isOperation(activity) && start(activity, active));
  }

  /** Starts an activity that has never started during the operation of one of these phases. */
  #startMissingPair(during: readonly ActivePhase[]): void {
    const { sim, prng } = this.#deps;
    const missing = during.flatMap((active) =>
      sim.options.overlaps
        .filter((each) => !isReached(this.pairs, [each], phasesOf(operationOf(active.phase))))
        .map((activity) => ({ activity, active })),
    );
    prng.shuffled(missing).some(({ activity, active }) => this.#tryStart(activity, active));
  }

  #startDuring(active: ActivePhase): void {
    const { sim } = this.#deps;
    if (sim.isHealed) return;
    const isNew = (activity: Activity): boolean => this.pairs[`${activity} during ${active.phase}`] === undefined;
    const ranked = this.#ranked(sim.options.overlaps, (activity) => weightOf(activity) * (isNew(activity) ? 2 : 1));
    ranked.some((activity) => this.#tryStart(activity, active));
  }

  #tryStart(activity: Activity, focus: Focus): boolean {
    const { sim, prng, start } = this.#deps;
    if (activity === 'decommission' && sim.now() < this.#decommissionAllowedAt) return false;
    const pause = pauseAfter(activity);
    const allowedAt = pause === undefined ? 0 : (this.#allowedAt.get(pause) ?? START_DELAY_MS);
    if (sim.now() < allowedAt || !start(activity, focus)) return false;
    if (pause !== undefined) this.#allowedAt.set(pause, sim.now() + prng.exponential(PAUSES_MS[pause]));
    // The simulation reports the faults, because they also occur outside this scheduler.
    if (isOperation(activity)) this.onStarted(activity);
    return true;
  }

  /** Returns the items in random order. Each is the first with a probability that is proportional to its weight. */
  #ranked<T>(items: readonly T[], weight: (item: T) => number): T[] {
    const drawn = items.map((item) => ({ item, rank: this.#deps.prng.exponential(1 / weight(item)) }));
    return drawn.sort((a, b) => a.rank - b.rank).map(({ item }) => item);
  }
}
