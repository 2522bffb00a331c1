// Simulates an operator who changes the membership continually, even during faults. Nodes join, replace others and are
// removed, leadership is transferred, and removed nodes sometimes restart with their old disks.
//
// It follows the documented rules: while a member's disk is lost, no intact member is removed. A failure to recover is
// therefore a bug.
import { type GroupConf, isRemoved, ROLE } from '../../../ts/proto/group-conf.js';
import type { MembersRequest } from '../../../ts/proto/members.js';
import type { Prng } from '../../../ts/simulation/chance.js';
import { type Stage, span } from '../faults/stage.js';
import type { Replica } from '../replica.js';
import { ask } from './ask.js';
import { Newcomers } from './newcomers.js';

/** The number of machines that are available in addition to the initial ones. */
const SPARE_PLACES = 2;

export interface OperatorOptions {
  readonly stage: Stage;
  readonly chance: Prng;
  /** The machines of the initial cluster. Clients connect to these, so at least one must keep a member. */
  readonly places: readonly number[];
  /** The mean time between changes. Zero disables them. */
  readonly everyMs: number;
  readonly start: (replica: Replica) => void;
  /** Stops the node permanently. */
  readonly retire: (replica: Replica) => Promise<void>;
  readonly note: (text: string) => void;
}

export class Operator {
  readonly newcomers: Newcomers;
  readonly #o: OperatorOptions;
  #underWay = 0;
  #isStopped = false;

  constructor(options: OperatorOptions) {
    this.#o = options;
    this.newcomers = new Newcomers(options.stage);
  }

  start(): void {
    if (this.#o.everyMs > 0) this.#next();
  }

  /** Stops making new changes. Those in progress continue. */
  stop(): void {
    this.#isStopped = true;
  }

  /** Whether a membership change may be in progress. */
  get isChanging(): boolean {
    const { everyMs, stage } = this.#o;
    return everyMs > 0 && (this.#underWay > 0 || stage.cluster.leader() === 0);
  }

  get isIdle(): boolean {
    return this.#underWay === 0 && this.newcomers.waiting === 0;
  }

  #next(): void {
    const { stage, chance, everyMs } = this.#o;
    stage.later(chance.exponential(everyMs), () => {
      if (this.#isStopped) return;
      const leader = stage.cluster.leader();
      const conf = leader === 0 ? undefined : stage.cluster.process(leader).host?.membership.conf;
      if (conf !== undefined) this.#act(conf);
      this.#next();
    });
  }

  #act(conf: GroupConf): void {
    const { chance } = this.#o;
    const gone = this.#o.stage.cluster.replicas.filter(({ id }) => id !== 0 && isRemoved(conf, id));
    if (gone.length > 0 && chance.chance(0.5)) this.#clear(chance.pick(gone));
    else if (this.#freePlace() !== 0 && chance.chance(0.4)) this.add();
    else if (this.#underWay === 0) this.#ask(this.#wish(conf));
  }

  #freePlace(): number {
    const { places, stage } = this.#o;
    const taken = new Set(stage.cluster.replicas.map(({ place }) => place));
    const all = Array.from({ length: places.length + SPARE_PLACES }, (_, i) => i + 1);
    return all.find((place) => !taken.has(place)) ?? 0;
  }

  /** Starts a joining node. Returns false if no machine is free. */
  add(): boolean {
    const { start, note, chance, stage } = this.#o;
    const place = this.#freePlace();
    if (place === 0) return false;
    const replica = this.newcomers.add(place);
    note(`a new node joins on machine ${place}`);
    start(replica);
    if (chance.chance(0.1)) stage.later(span(stage), () => this.newcomers.dismiss(replica));
    return true;
  }

  /** Restarts a removed node with its old disk, or decommissions it to free its machine. */
  #clear(replica: Replica): void {
    const { chance, stage, retire, note } = this.#o;
    if (chance.chance(0.3)) {
      stage.fell(replica, chance.pick(['power', 'process']), span(stage));
      return;
    }
    note(`node ${replica.id} is decommissioned`);
    stage.task(() => retire(replica));
  }

  #wish(conf: GroupConf): MembersRequest | null {
    const { chance, stage, places } = this.#o;
    const { sound } = stage.atlas;
    const ids = [...conf.members.keys()];
    const isSound = (id: number): boolean => sound.some((replica) => replica.id === id);
    const lost = ids.filter((id) => !isSound(id));
    const learners = ids.filter((id) => isSound(id) && conf.members.get(id)?.role === ROLE.learner);
    const id = chance.pick(lost.length > 0 ? lost : ids);
    const stays = sound.some((other) => other.id !== id && ids.includes(other.id) && places.includes(other.place));
    switch (chance.pick(['remove', 'replace', 'replace', 'lead', 'voters'])) {
      case 'remove':
        return stays ? { type: 'remove', id } : null;
      case 'replace': {
        const by = learners.filter((learner) => learner !== id);
        return stays && by.length > 0 ? { type: 'replace', id, by: chance.pick(by) } : null;
      }
      case 'lead':
        return { type: 'lead', id: chance.pick(ids) };
      default:
        return { type: 'voters', count: chance.pick([1, 3, 3, 5]) };
    }
  }

  #ask(wish: MembersRequest | null): void {
    if (wish === null) return;
    this.#underWay++;
    this.#o.note(`membership request: ${JSON.stringify(wish)}`);
    ask(this.#o.stage, wish, (answer) => {
      this.#underWay--;
      const became = answer?.kind === 'error' ? answer.error.code : (answer?.kind ?? 'no response');
      this.#o.note(`${JSON.stringify(wish)}: ${became}`);
      if (answer?.kind === 'members') this.#o.stage.report({ event: 'membership-changed', what: wish.type });
    });
  }
}
