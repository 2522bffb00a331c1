// Simulates an operator who replaces nodes whose disks were wiped, following docs/operations.md. A new node joins, and
// `eraft node replace` moves the lost node's shards away and makes the new node a voter in its place.
import { type GroupConf, ROLE } from '../../../ts/proto/group-conf.js';
import type { MembersRequest } from '../../../ts/proto/members.js';
import type { Stage } from '../faults/stage.js';
import { ask } from './ask.js';
import type { Operator, OperatorOptions } from './operator.js';

const LOOK_MS = 1_000;
/** Long, because shards move only two at a time. */
const PATIENCE_MS = 10_000;

export class Caretaker {
  readonly #o: OperatorOptions;
  readonly #operator: Operator;
  #isAsking = false;

  /** @param membershipChanger - Used to add the new nodes. */
  constructor(options: OperatorOptions, operator: Operator) {
    this.#o = options;
    this.#operator = operator;
  }

  start(): void {
    const { stage, chance } = this.#o;
    stage.later(chance.exponential(LOOK_MS), () => {
      this.#look();
      this.start();
    });
  }

  /** Whether a membership change may be in progress. */
  get isChanging(): boolean {
    return this.#isAsking || this.#operator.newcomers.waiting > 0;
  }

  /**
   * Whether no live shard remains on a wiped node. Such a node stays a member only if a lost shard has a replica on it.
   */
  get isDone(): boolean {
    const { stage } = this.#o;
    const conf = confOf(stage);
    if (conf === null || this.isChanging || stage.replicas.some(({ emptied }) => emptied)) return false;
    return this.#lostOf(conf).every((id) => stage.atlas.isKept(id) && !stage.atlas.isUsed(id));
  }

  #lostOf({ members }: GroupConf): number[] {
    return [...members.keys()].filter((id) => this.#o.stage.atlas.isGone(id));
  }

  #look(): void {
    const { stage, retire, note, chance } = this.#o;
    const emptied = stage.replicas.find((replica) => replica.emptied && replica.opening === null);
    if (emptied !== undefined) {
      note(`node ${emptied.id} is decommissioned because its disk was wiped`);
      stage.task(() => retire(emptied));
      return;
    }
    const conf = confOf(stage);
    if (conf === null || this.#isAsking || this.isDone) return;
    const lost = this.#lostOf(conf);
    // The leader rejects joins while a member has never connected, so that member must be removed first.
    const unmet = lost.find((id) => conf.members.get(id)?.uid === null);
    if (unmet !== undefined) this.#ask({ type: 'remove', id: unmet });
    if (unmet !== undefined || this.#operator.newcomers.waiting > 0) return;
    const { places } = this.#o;
    if (conf.members.size - lost.length < places.length && this.#operator.add()) return;
    const id = chance.pick(lost);
    const [by] = [...conf.members].filter(([other, { role }]) => role === ROLE.learner && !lost.includes(other));
    this.#ask(by === undefined ? { type: 'remove', id } : { type: 'replace', id, by: by[0] });
  }

  #ask(wish: MembersRequest): void {
    const { stage, note } = this.#o;
    this.#isAsking = true;
    note(`membership request: ${JSON.stringify(wish)}`);
    const done = (became: string): void => {
      this.#isAsking = false;
      note(`${JSON.stringify(wish)}: ${became}`);
      if (became === 'members') stage.report({ event: 'membership-changed', what: wish.type });
    };
    ask(
      stage,
      wish,
      (answer) => done(answer?.kind === 'error' ? answer.error.code : (answer?.kind ?? 'no response')),
      PATIENCE_MS,
    );
  }
}

/** Returns the leader's committed membership, or null if there is no leader. */
function confOf({ cluster }: Stage): GroupConf | null {
  const leader = cluster.leader();
  return leader === 0 ? null : (cluster.process(leader).host?.membership.conf ?? null);
}
