// Simulates an administrator who changes the membership continually, even during faults. Nodes join, replace others and
// are removed, leadership is transferred, and removed nodes sometimes restart with their old disks. A later node can
// reuse the machine, and thus the addresses, of a discarded one.
//
// The administrator follows the documented rule: while a member's disk is lost, no member with an intact disk is
// removed. If the cluster fails to recover, that is therefore a bug in eraft.
import { type GroupConf, isRemoved, ROLE } from '../../../ts/proto/group-conf.js';
import type { MembersRequest } from '../../../ts/proto/members.js';
import type { Prng } from '../../../ts/simulation/prng.js';
import { drawFaultDuration, type SimulationContext } from '../faults/context.js';
import type { SimulatedNode } from '../node.js';
import { sendMembershipRequest } from './admin-requests.js';
import { JoiningNodes } from './joining-nodes.js';
import { followRemoval } from './unfinished-removal.js';

/** The number of machines that are available in addition to the initial ones. */
export const SPARE_MACHINES = 2;

export interface MembershipChangerDeps {
  readonly sim: SimulationContext;
  readonly prng: Prng;
  /**
   * The machines of the initial cluster. Clients connect to these, so at least one of them must always run a member.
   */
  readonly initialMachines: readonly number[];
  /** The mean time between changes. Zero disables them. */
  readonly meanIntervalMs: number;
  readonly startNode: (node: SimulatedNode) => void;
  /** Stops the node permanently. */
  readonly discard: (node: SimulatedNode) => Promise<void>;
  readonly fail: (invariant: string, message: string) => void;
  readonly trace: (text: string) => void;
}

export class MembershipChanger {
  readonly joiningNodes: JoiningNodes;
  readonly #deps: MembershipChangerDeps;
  /** The number of requests that await a response, or whose removal is still in progress. */
  #inFlight = 0;
  #isStopped = false;

  constructor(deps: MembershipChangerDeps) {
    this.#deps = deps;
    this.joiningNodes = new JoiningNodes(deps.sim);
  }

  start(): void {
    if (this.#deps.meanIntervalMs > 0) this.#scheduleNext();
  }

  /** Stops making new changes. Those in progress continue. */
  stop(): void {
    this.#isStopped = true;
  }

  /**
   * Whether a membership change may be in progress. Without a leader (`leader()` is 0), an earlier change may still be
   * uncommitted.
   */
  get isChanging(): boolean {
    const { meanIntervalMs, sim } = this.#deps;
    return meanIntervalMs > 0 && (this.#inFlight > 0 || sim.cluster.leader() === 0);
  }

  /** Whether no request and no join is pending. */
  get isIdle(): boolean {
    return this.#inFlight === 0 && this.joiningNodes.pendingCount === 0;
  }

  /** Requests the removal of a node. Returns false if that is unsafe, or another request is pending. */
  remove(id: number, force: boolean): boolean {
    const conf = this.#conf;
    if (conf === undefined || this.#inFlight > 0) return false;
    if (!this.#removableIds(conf).includes(id) || !this.#keepsInitialMachine(conf, id)) return false;
    this.#send({ type: 'remove', id, force });
    return true;
  }

  /** The committed configuration of the meta group's leader. */
  get #conf(): GroupConf | undefined {
    const { cluster } = this.#deps.sim;
    const leader = cluster.leader();
    return leader === 0 ? undefined : cluster.node(leader).multiRaft?.membership.conf;
  }

  #scheduleNext(): void {
    const { sim, prng, meanIntervalMs } = this.#deps;
    sim.schedule(prng.exponential(meanIntervalMs), () => {
      if (this.#isStopped) return;
      const conf = this.#conf;
      if (conf !== undefined) this.#performRandomAction(conf);
      this.#scheduleNext();
    });
  }

  #performRandomAction(conf: GroupConf): void {
    const { prng } = this.#deps;
    // A joining node has id 0 until it is added.
    const removedNodes = this.#deps.sim.cluster.nodes.filter(({ id }) => id !== 0 && isRemoved(conf, id));
    if (removedNodes.length > 0 && prng.chance(0.5)) this.#restartOrDiscard(prng.pick(removedNodes));
    else if (this.#findFreeMachine() !== undefined && prng.chance(0.4)) this.addNode();
    else if (this.#inFlight === 0) this.#send(this.#drawRequest(conf));
  }

  /** Returns the id of a machine without a node, if there is one. */
  #findFreeMachine(): number | undefined {
    const { initialMachines, sim } = this.#deps;
    const taken = new Set(sim.cluster.nodes.map(({ machineId }) => machineId));
    const all = Array.from({ length: initialMachines.length + SPARE_MACHINES }, (_, i) => i + 1);
    return all.find((machineId) => !taken.has(machineId));
  }

  /** Starts a joining node. Returns false if no machine is free. */
  addNode(): boolean {
    const { startNode, trace, prng, sim } = this.#deps;
    const machineId = this.#findFreeMachine();
    if (machineId === undefined) return false;
    const node = this.joiningNodes.add(machineId);
    trace(`a new node joins on machine ${machineId}`);
    startNode(node);
    // Occasionally the administrator cancels the join after a random delay.
    if (prng.chance(0.1)) sim.schedule(drawFaultDuration(sim), () => this.joiningNodes.cancelJoin(node));
    return true;
  }

  /** Restarts a removed node with its old disk, or discards it to free its machine. */
  #restartOrDiscard(node: SimulatedNode): void {
    const { prng, sim, discard, trace } = this.#deps;
    if (prng.chance(0.3)) {
      // 'power' is a power failure, and 'process' a graceful stop.
      sim.killAndRestart(node, prng.pick(['power', 'process']), drawFaultDuration(sim));
      return;
    }
    trace(`node ${node.id} is discarded`);
    sim.enqueueTask(() => discard(node));
  }

  /**
   * Draws a request: remove a node, replace it with a learner, make it the leader, or set the number of voters. Returns
   * null if the drawn request is unsafe or impossible.
   */
  #drawRequest(conf: GroupConf): MembersRequest | null {
    const { prng } = this.#deps;
    const ids = [...conf.members.keys()];
    const learners = ids.filter((id) => this.#isIntact(id) && conf.members.get(id)?.role === ROLE.learner);
    const id = prng.pick(this.#removableIds(conf));
    const keepsInitialMachine = this.#keepsInitialMachine(conf, id);
    switch (prng.pick(['remove', 'replace', 'replace', 'lead', 'voters'])) {
      case 'remove':
        return keepsInitialMachine ? { type: 'remove', id } : null;
      case 'replace': {
        const replacements = learners.filter((learner) => learner !== id);
        return keepsInitialMachine && replacements.length > 0
          ? { type: 'replace', id, by: prng.pick(replacements) }
          : null;
      }
      case 'lead':
        return { type: 'lead', id: prng.pick(ids) };
      default:
        return { type: 'voters', count: prng.pick([1, 3, 3, 5]) };
    }
  }

  /** A node is intact unless a fault has wiped, corrupted or rolled back its disk. */
  #isIntact(id: number): boolean {
    return this.#deps.sim.faultBudget.intactNodes.some((node) => node.id === id);
  }

  #removableIds({ members }: GroupConf): number[] {
    const idsWithLostDisk = [...members.keys()].filter((id) => !this.#isIntact(id));
    return idsWithLostDisk.length > 0 ? idsWithLostDisk : [...members.keys()];
  }

  /**
   * Returns whether an initial machine still runs an intact member once node `id` is gone. A node that has not caught up
   * since its join does not count, because the leader may remove it.
   */
  #keepsInitialMachine({ members }: GroupConf, id: number): boolean {
    const { sim, initialMachines } = this.#deps;
    const hasJoined = (other: number): boolean => members.has(other) && members.get(other)?.isJoining !== true;
    return sim.faultBudget.intactNodes.some(
      (other) => other.id !== id && hasJoined(other.id) && initialMachines.includes(other.machineId),
    );
  }

  #send(request: MembersRequest | null): void {
    if (request === null) return;
    this.#inFlight++;
    this.#deps.trace(`membership request: ${JSON.stringify(request)}`);
    // The short timeout makes some requests end while their change is still in progress.
    const timeoutMs = this.#deps.prng.pick([20, 2_000, 2_000]);
    sendMembershipRequest(
      this.#deps.sim,
      request,
      (response) => {
        const result = response?.kind === 'error' ? response.error.code : (response?.kind ?? 'no response');
        this.#deps.trace(`${JSON.stringify(request)}: ${result}`);
        const done = (): void => void this.#inFlight--;
        const isRemoval = request.type === 'remove' || request.type === 'replace';
        if (isRemoval && result !== 'members' && result !== 'ERAFT_BAD_REQUEST')
          followRemoval(this.#deps, request.id, done);
        else done();
        if (response?.kind === 'members') this.#deps.sim.report({ event: 'membership-changed', what: request.type });
      },
      timeoutMs,
    );
  }
}
