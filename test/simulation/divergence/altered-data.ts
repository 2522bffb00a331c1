// Makes replicas diverge, and follows how their data spreads through splits and snapshots.
//
// A diverged replica may serve wrong data until a check finds it. So only *probe keys* are altered, which no client
// reads, and the clients' history must stay linearizable.
//
// DivergedReplicaIsIsolated: a replica that a check has marked sends no snapshot.
import { EraftError } from '../../../ts/base/errors.js';
import { stampRequest } from '../../../ts/proto/command-batch.js';
import { FRAME } from '../../../ts/proto/frame.js';
import { nodeOf } from '../../../ts/proto/replica-ids.js';
import { decodeResponse, putFrame } from '../../support/simulated/frames.js';
import { readSnapshotEntries } from '../backup-file.js';
import type { SimulationContext } from '../faults/context.js';
import type { GroupChecker } from '../group-checker.js';
import type { InvariantChecker } from '../invariant-checker.js';
import { sendFrame } from '../members/admin-requests.js';
import type { SimulatedNode } from '../node.js';
import type { SplitOrigin } from '../replica-tracker.js';
import { containsKey, hex } from '../shard-range.js';
import type { SnapshotEvent } from '../storage-observer.js';
import type { TrackedReplica } from '../tracked-replica.js';

/** They lie before, between and after the ranges that the main workload scans and deletes. */
const PROBE_KEYS = ['a~probe', 'l~probe', 'n~probe', 'r~probe'];
const PROBE_VALUE = 'b';
const RETRY_MS = 200;

export interface AlteredDataDeps {
  readonly sim: SimulationContext;
  readonly checker: () => InvariantChecker;
  readonly trace: (text: string) => void;
}

export class AlteredData {
  readonly #deps: AlteredDataDeps;
  /** The probe keys that have been written. Each is altered only once, because a second flip would undo the first. */
  readonly #alterableKeys = new Set<string>();
  /** The chunks of the snapshot that each replica has last received. */
  readonly #chunks = new WeakMap<TrackedReplica, Buffer[]>();
  /** For each disputed group, its voters when the dispute was first observed. */
  readonly #disputants = new Map<number, readonly number[]>();

  constructor(deps: AlteredDataDeps) {
    this.#deps = deps;
  }

  get #isEnabled(): boolean {
    return this.#deps.sim.options.overlaps.includes('divergence');
  }

  start(): void {
    if (this.#isEnabled) for (const key of PROBE_KEYS) this.#write(key);
  }

  #groupOf(key: string): GroupChecker | undefined {
    const checker = this.#deps.checker();
    const owner = checker.groupOf(key);
    return checker.groups.find(({ group }) => group === owner);
  }

  #write(key: string): void {
    const { sim } = this.#deps;
    if (sim.isHealed) return;
    const leader = this.#groupOf(key)?.leader;
    const retry = (): void => sim.schedule(RETRY_MS, () => this.#write(key));
    if (leader === undefined) {
      retry();
      return;
    }
    const frame = putFrame([{ key, value: PROBE_VALUE }]);
    stampRequest(frame, FRAME.write, /* requestId */ 1, sim.options.timeoutMs, leader.group);
    sendFrame(sim, leader.node, frame, (bytes) => {
      const response = bytes && decodeResponse(bytes);
      if (response?.kind === 'written' && response.status === 0) this.#alterableKeys.add(key);
      else retry();
    });
  }

  /** Alters a key on the first of `nodes` on which the fault budget allows it, if possible in the `preferred` group. */
  alter(nodes: readonly SimulatedNode[], preferred: number | undefined): boolean {
    const isPreferred = (key: string): number => Number(this.#groupOf(key)?.group === preferred);
    const keys = [...this.#alterableKeys].sort((a, b) => isPreferred(b) - isPreferred(a));
    return nodes.some((node) => keys.some((key) => this.#tryAlter(node, key)));
  }

  #tryAlter(node: SimulatedNode, key: string): boolean {
    const { sim, trace } = this.#deps;
    const group = this.#groupOf(key);
    const replica = group && node.tracker.find(group.group);
    if (group === undefined || replica === undefined || !sim.faultBudget.canAlterData(group, replica)) return false;
    if (!tryAlterValue(replica, key)) return false;
    this.#alterableKeys.delete(key);
    replica.alteredKeys.add(key);
    node.divergentGroups.add(group.group);
    trace(`the value of ${key} in group ${group.group} is altered on node ${node.id}`);
    sim.report({ event: 'data-altered' });
    return true;
  }

  /** The child of a split receives the altered keys in its range. It inherits the marks even if it receives none. */
  onReplicaCreated(child: TrackedReplica, origin: SplitOrigin | null): void {
    if (origin === null || !this.#isEnabled) return;
    const { sim, checker } = this.#deps;
    for (const { divergentGroups } of sim.nodes)
      if (divergentGroups.has(origin.parent)) divergentGroups.add(child.group);
    const range = checker()
      .groups.find(({ group }) => group === child.group)
      ?.rangeAt(origin.index);
    const parentKeys = child.node.tracker.find(origin.parent)?.alteredKeys ?? new Set<string>();
    for (const key of parentKeys) {
      if (range === undefined || !containsKey(range, hex(Buffer.from(key)))) continue;
      parentKeys.delete(key);
      child.alteredKeys.add(key);
      sim.report({ event: 'divergence-spread', by: 'split' });
    }
  }

  onSnapshot(node: SimulatedNode, event: SnapshotEvent): void {
    const replica = this.#isEnabled ? node.tracker.find(event.group) : undefined;
    if (replica === undefined) return;
    switch (event.kind) {
      case 'opened':
        if (replica.runningReplica?.isDiverged)
          this.#deps
            .checker()
            .fail('DivergedReplicaIsIsolated', `node ${node.id} sends a snapshot of group ${event.group}`);
        break;
      case 'announced':
        this.#chunks.set(replica, []);
        break;
      case 'chunk':
        this.#chunks.get(replica)?.push(Buffer.from(event.bytes));
        break;
      case 'installing':
        this.#onInstalling(replica);
        break;
      case 'installed':
        replica.alteredKeys = new Set(this.#alteredKeysInSnapshot(replica));
    }
  }

  /** A crash during the installation leaves either the old data or the new. */
  #onInstalling(replica: TrackedReplica): void {
    const { node, group } = replica;
    for (const key of this.#alteredKeysInSnapshot(replica)) {
      replica.alteredKeys.add(key);
      node.divergentGroups.add(group);
      this.#deps.trace(`node ${node.id} installs a snapshot of group ${group} with the altered value of ${key}`);
      this.#deps.sim.report({ event: 'divergence-spread', by: 'snapshot' });
    }
  }

  #alteredKeysInSnapshot(replica: TrackedReplica): string[] {
    const entries = readSnapshotEntries(Buffer.concat(this.#chunks.get(replica) ?? []));
    return PROBE_KEYS.filter((key) => (entries.get(key)?.value ?? PROBE_VALUE) !== PROBE_VALUE);
  }

  /**
   * If altered replicas are a quorum, allows a check to mark any member. During a dispute, only those count that were
   * voters when it began.
   */
  observe(): void {
    if (!this.#isEnabled) return;
    const { sim, checker } = this.#deps;
    for (const { group, replicas, leader } of checker().groups) {
      if (leader?.runningReplica?.isEstablishedLeader !== true) continue;
      const conf = leader.runningReplica.latestConf;
      const disputants = this.#disputants.get(group) ?? conf.allVoters;
      if (leader.runningReplica.conf.verdict?.isDisputed) this.#disputants.set(group, disputants);
      else this.#disputants.delete(group);
      const isAltered = (id: number): boolean => replicas.some((each) => each.id === id && each.alteredKeys.size > 0);
      if (conf.voteResult((id) => disputants.includes(id) && isAltered(id)) !== 'won') continue;
      const members = [...conf.allVoters, ...conf.learners].map(nodeOf);
      for (const node of sim.nodes) if (members.includes(node.id)) node.divergentGroups.add(group);
    }
  }
}

/** Returns whether the value may have changed. An injected disk fault leaves that open. */
function tryAlterValue({ node, group }: TrackedReplica, key: string): boolean {
  try {
    return node.storage?.alterValue(group, key) === true;
  } catch (error) {
    if (!EraftError.is(error)) throw error;
    return true;
  }
}
