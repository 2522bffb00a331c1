import { highestLevel } from '../../../ts/base/feature-level.js';
import type { Replica } from '../../../ts/multiraft/replica.js';
import { META_GROUP } from '../../../ts/proto/frame.js';
import type { GroupContext, Invariant } from '../group-checker.js';
import type { SimulatedNode } from '../node.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * No replica runs with a configuration whose feature level its node does not support. A leader raises the level only
 * while each member is connected to it and supports that level. The committed level never falls.
 *
 * Source: ts/multiraft/membership/feature-level.ts.
 */
export class FeatureLevelSupported implements Invariant {
  readonly #context: Pick<GroupContext, 'fail'>;
  /** The highest level that the latest process of each node supports. */
  readonly #levelsMax = new Map<SimulatedNode, number>();
  /** The last observed level in the log of each running replica of the meta group. */
  readonly #levels = new WeakMap<Replica, number>();
  #committed = { index: 0, level: 0 };

  constructor(context: Pick<GroupContext, 'fail'>) {
    this.#context = context;
  }

  onStarted(node: SimulatedNode): void {
    if (node.runningBuild !== undefined) this.#levelsMax.set(node, highestLevel(node.runningBuild.levels).number);
  }

  afterEvent({ node, group, runningReplica: replica }: TrackedReplica): void {
    if (replica === null) return;
    const level = replica.level.number;
    if (level > (this.#levelsMax.get(node) ?? level))
      this.#fail(`node ${node.id} runs group ${group} at level ${level}, which it does not support`);
    if (group !== META_GROUP) return;
    if (replica.confIndex > this.#committed.index) this.#checkCommitted(replica);
    const previous = this.#levels.get(replica);
    if (level === previous) return;
    this.#levels.set(replica, level);
    if (previous !== undefined && level > previous && replica.role === 'leader') this.#checkRaise(node, replica);
  }

  #checkCommitted({ conf, confIndex: index }: Replica): void {
    const level = conf.level.number;
    if (level < this.#committed.level) this.#fail(`entry ${index} lowers the level to ${level}`);
    this.#committed = { index, level };
  }

  #checkRaise(leader: SimulatedNode, { conf, level }: Replica): void {
    const supporters = [...this.#levelsMax]
      .filter(
        ([node, levelMax]) => levelMax >= level.number && (node === leader || leader.endpoint?.connected(node.id)),
      )
      .map(([node]) => node.id);
    const others = [...conf.members.keys()].filter((id) => !supporters.includes(id));
    if (others.length > 0)
      this.#fail(`node ${leader.id} raises the level to ${level.number} without the support of nodes ${others}`);
  }

  #fail(message: string): void {
    this.#context.fail('FeatureLevelSupported', message);
  }
}
