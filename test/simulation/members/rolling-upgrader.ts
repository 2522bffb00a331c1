// Simulates an administrator who upgrades one node after the other, as in docs/how-to/operate/upgrade.md, but waits
// neither for the faults to end nor for other operations. Some nodes are downgraded again, and some join with the old
// version, even as the feature level rises. A node that the cluster then refuses is upgraded at once.
import { BUILD } from '../../../ts/base/version.js';
import { META_GROUP } from '../../../ts/proto/frame.js';
import type { Prng } from '../../../ts/simulation/prng.js';
import { NEW_LEVEL, NEXT_BUILD } from '../../support/next-build.js';
import type { SimulationContext } from '../faults/context.js';
import type { SimulatedNode } from '../node.js';
import type { ActivePhase } from '../overlaps/phases.js';
import type { TimeStepper } from '../time-stepper.js';

/** The upgrade begins within this part of the safety phase, and not before the cluster has had time to form. */
const START_FRACTIONS = [0.1, 0.4] as const;
/** The mean time between the restarts of two nodes, and for which a node is down. */
const STEP_MS = 400;
const DOWN_MS = 150;
/** The administrator continues with the next node if one has not restarted within this time. */
const RESTART_TIMEOUT_MS = 1_000;
const DOWNGRADE_PROBABILITY = 0.25;
const DOWNGRADES_MAX = 2;

export interface RollingUpgraderDeps {
  readonly sim: SimulationContext;
  readonly prng: Prng;
  readonly trace: (text: string) => void;
}

const hasLoggedNewLevel = ({ multiRaft }: SimulatedNode): boolean => multiRaft?.metaReplica.level.number === NEW_LEVEL;
const hasCommittedNewLevel = ({ multiRaft }: SimulatedNode): boolean =>
  multiRaft?.membership.conf.level.number === NEW_LEVEL;
const needsRestart = ({ build, runningBuild }: SimulatedNode): boolean =>
  runningBuild !== undefined && runningBuild !== build;

export class RollingUpgrader {
  readonly #deps: RollingUpgraderDeps;
  /** `raising` begins when a log has the new level, and `raised` when a node has committed it. */
  #stage: 'not-begun' | 'mixed' | 'raising' | 'raised' = 'not-begun';
  #restart: { readonly node: SimulatedNode; readonly deadline: number } | undefined;
  #downgrades = 0;

  constructor(deps: RollingUpgraderDeps) {
    this.#deps = deps;
  }

  start(): void {
    const { sim, prng } = this.#deps;
    if (!sim.options.overlaps.includes('upgrade')) return;
    sim.schedule(sim.options.safetyMs * prng.between(...START_FRACTIONS), () => {
      this.#stage = 'mixed';
      this.#repeatSteps();
    });
  }

  #repeatSteps(): void {
    const { sim, prng } = this.#deps;
    if (!sim.isHealed) this.step([]);
    // Nodes that run the old version may be cut off from now on. A restart may also have been lost to a fault.
    if (this.#mayRefuseOldVersion) for (const node of sim.nodes) this.#install(node, NEXT_BUILD);
    sim.schedule(prng.exponential(STEP_MS), () => this.#repeatSteps());
  }

  get #mayRefuseOldVersion(): boolean {
    return this.#stage === 'raising' || this.#stage === 'raised';
  }

  /** Upgrades or downgrades a node, if possible one of `preferred`. Returns false if no step is possible now. */
  step(preferred: readonly SimulatedNode[]): boolean {
    const { sim, prng } = this.#deps;
    if (this.#stage === 'not-begun' || this.#stage === 'raised' || this.#restartingNode !== undefined) return false;
    const isDowngrade = this.#downgrades < DOWNGRADES_MAX && prng.chance(DOWNGRADE_PROBABILITY);
    const build = isDowngrade ? BUILD : NEXT_BUILD;
    const candidates = prng.shuffled(sim.nodes).filter((node) => (node.runningBuild ?? node.build) !== build);
    const node = candidates.find((each) => preferred.includes(each)) ?? candidates[0];
    if (node === undefined) return false;
    if (isDowngrade) this.#downgrades++;
    this.#install(node, build);
    this.#restart = { node, deadline: sim.now() + RESTART_TIMEOUT_MS };
    return true;
  }

  /** A node that is down gets the version with its next start. */
  #install(node: SimulatedNode, build: SimulatedNode['build']): void {
    const { sim, prng, trace } = this.#deps;
    if (node.build !== build) {
      trace(`version ${build.version} is installed on machine ${node.machineId}`);
      sim.report({ event: build === BUILD ? 'node-downgraded' : 'node-upgraded' });
    }
    node.build = build;
    if (needsRestart(node)) sim.shutDownAndRestart(node, prng.exponential(DOWN_MS));
  }

  get #restartingNode(): SimulatedNode | undefined {
    if (this.#restart === undefined) return undefined;
    const { node, deadline } = this.#restart;
    if (node.runningBuild === node.build || this.#deps.sim.now() > deadline) this.#restart = undefined;
    return this.#restart?.node;
  }

  /** Chooses the version of a node that is about to join. */
  onNodeAdded(node: SimulatedNode): void {
    const { sim, prng } = this.#deps;
    if (this.#stage !== 'not-begun' && (sim.isHealed || prng.chance(0.5))) node.build = NEXT_BUILD;
  }

  /** Called when a start has failed with ERAFT_VERSION. Returns false if the cluster had no reason to refuse it. */
  onVersionRefused(node: SimulatedNode): boolean {
    this.#deps.sim.report({ event: 'old-version-refused', wasMember: node.hasBeenMember });
    this.#install(node, NEXT_BUILD);
    return this.#mayRefuseOldVersion;
  }

  /** Called after each event of a node, because a crash could hide that its log has the new level. */
  observe(node: SimulatedNode): void {
    if (this.#stage === 'mixed' && hasLoggedNewLevel(node)) this.#stage = 'raising';
    if (this.#stage !== 'raising' || !hasCommittedNewLevel(node)) return;
    this.#stage = 'raised';
    this.#deps.sim.report({ event: 'feature-level-raised', isHealed: this.#deps.sim.isHealed });
  }

  get phases(): ActivePhase[] {
    const { nodes } = this.#deps.sim;
    const [subject, restarting] = ['cluster', this.#restartingNode];
    if (this.#stage === 'raising') return [{ phase: 'upgrade/raising-level', subject, nodes, group: META_GROUP }];
    if (this.#stage !== 'mixed') return [];
    if (restarting === undefined) return [{ phase: 'upgrade/mixed-versions', subject, nodes }];
    return [{ phase: 'upgrade/restarting', subject, nodes: [restarting] }];
  }

  /** Upgrades the remaining nodes, and waits for the level to rise. Only a member that is gone may prevent that. */
  async finish(stepper: TimeStepper): Promise<void> {
    const { sim } = this.#deps;
    if (this.#stage === 'not-begun') return;
    for (const node of sim.nodes) {
      this.#install(node, NEXT_BUILD);
      await stepper.runUntil(`node ${node.id} to run the new version`, () => {
        const isGone = !sim.nodes.includes(node) || sim.faultBudget.isLost(node);
        return isGone || this.#memberIds?.includes(node.id) === false || node.runningBuild === NEXT_BUILD;
      });
    }
    await stepper.runUntil('the feature level to rise', () => {
      const members = this.#memberIds?.map((id) => sim.faultBudget.intactNodes.find((node) => node.id === id));
      return (
        members !== undefined &&
        (members.includes(undefined) || members.every((node) => node && hasCommittedNewLevel(node)))
      );
    });
  }

  /** Undefined while the meta group has no leader. */
  get #memberIds(): number[] | undefined {
    const { cluster } = this.#deps.sim;
    const leader = cluster.leader();
    const conf = leader === 0 ? undefined : cluster.node(leader).multiRaft?.membership.conf;
    return conf && [...conf.members.keys()];
  }
}
