// Somebody who has another machine take the place of each one whose disk was emptied, as docs/operations.md says: it joins, and
// `eraft node replace` has it vote in place of the lost one, whose shards go elsewhere first.
import { type GroupConf, ROLE } from '../../../ts/proto/group-conf.js';
import type { MembersRequest } from '../../../ts/proto/members.js';
import type { Stage } from '../faults/stage.js';
import { ask } from './ask.js';
import type { Operator, OperatorOptions } from './operator.js';

const LOOK_MS = 1_000;
/** Shards move two at a time. */
const PATIENCE_MS = 10_000;

export class Caretaker {
  readonly #o: OperatorOptions;
  readonly #operator: Operator;
  #isAsking = false;

  /** @param operator - who has machines join */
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

  /** May there be other members at any moment? */
  get isChanging(): boolean {
    return this.#isAsking || this.#operator.newcomers.waiting > 0;
  }

  /** Does nothing live any more on a node whose disk was emptied? It stays a member only if a lost shard names it. */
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
      note(`replica ${emptied.id} is given up, as its disk was emptied`);
      stage.task(() => retire(emptied));
      return;
    }
    const conf = confOf(stage);
    if (conf === null || this.#isAsking || this.isDone) return;
    const lost = this.#lostOf(conf);
    // Nobody can join as long as there is a member that the leader has never met: it says that this one has to be removed first.
    const unmet = lost.find((id) => conf.members.get(id)?.uid === null);
    if (unmet !== undefined) this.#ask({ what: 'remove', id: unmet });
    if (unmet !== undefined || this.#operator.newcomers.waiting > 0) return;
    const { places } = this.#o;
    if (conf.members.size - lost.length < places.length && this.#operator.add()) return;
    const id = chance.pick(lost);
    const [by] = [...conf.members].filter(([other, { role }]) => role === ROLE.learner && !lost.includes(other));
    this.#ask(by === undefined ? { what: 'remove', id } : { what: 'replace', id, by: by[0] });
  }

  #ask(wish: MembersRequest): void {
    const { stage, note } = this.#o;
    this.#isAsking = true;
    note(`asked: ${JSON.stringify(wish)}`);
    const done = (became: string): void => {
      this.#isAsking = false;
      note(`${JSON.stringify(wish)}: ${became}`);
      if (became === 'members') stage.report({ event: 'membership-changed', what: wish.what });
    };
    ask(
      stage,
      wish,
      (answer) => done(answer?.kind === 'error' ? answer.error.code : (answer?.kind ?? 'no answer')),
      PATIENCE_MS,
    );
  }
}

/** As the leader has committed it. */
function confOf({ cluster }: Stage): GroupConf | null {
  const leader = cluster.leader();
  return leader === 0 ? null : (cluster.process(leader).host?.membership.conf ?? null);
}
