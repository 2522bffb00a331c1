// Dispatches the events of a run to the invariants, and records the first violation.
import { META_GROUP } from '../../ts/proto/frame.js';
import { decodeRaftFrame, type IncomingMessage, PEER_PREFIX_BYTES } from '../../ts/proto/peer-frames.js';
import type { SplitChild } from '../../ts/storage/index.js';
import { isRaftFrame } from '../../ts/transport/memory-network.js';
import type { Head, Recovered, Submission } from './disk-image.js';
import type { Holding } from './holding.js';
import type { HoldingsWatch, Origin } from './holdings.js';
import { OF_THE_CLUSTER } from './invariants/index.js';
import type { Replica } from './replica.js';
import { EVERYTHING } from './scope.js';
import { asking, GroupWorld, type Invariant } from './world.js';

/** A violated invariant. The message starts with the invariant's name. */
export class Finding extends Error {
  readonly invariant: string;

  constructor(invariant: string, what: string) {
    super(`${invariant}: ${what}`);
    this.invariant = invariant;
  }
}

const LOOK_EVERY = 64;

export class Watch implements HoldingsWatch {
  /** The first violation, or null if there was none. */
  finding: Finding | null = null;
  /** Called for each active node after its invariants were checked. */
  onChecked: ((replica: Replica) => void) | null = null;
  readonly #first: GroupWorld;
  readonly #worlds = new Map<number, GroupWorld>();
  readonly #invariants: readonly Invariant[];
  readonly #afterEventHooks: ReturnType<typeof asking<'afterEvent'>>;
  /** The nodes that ran since the last check, without duplicates. There is nearly always only one. */
  readonly #touched: Replica[] = [];
  #steps = 0;

  constructor() {
    this.#invariants = OF_THE_CLUSTER.map((make) => make(this));
    this.#afterEventHooks = asking(this.#invariants, 'afterEvent');
    this.#first = this.#begin(META_GROUP, { origin: null, scope: EVERYTHING, committed: [] });
  }

  #begin(group: number, beginning: ConstructorParameters<typeof GroupWorld>[1]): GroupWorld {
    const world = new GroupWorld(group, beginning, (invariant, what) => this.fail(invariant, what));
    this.#worlds.set(group, world);
    return world;
  }

  fail(invariant: string, what: string): void {
    this.finding ??= new Finding(invariant, what);
  }

  /** Registers current or future nodes of the cluster. */
  add(...nodes: readonly Replica[]): void {
    for (const { holdings } of nodes) this.#first.holdings.push(holdings.first);
  }

  /** The checkers of all groups, each with its committed log. */
  get groups(): readonly GroupWorld[] {
    return [...this.#worlds.values()];
  }

  /** Returns the group that owns the key. If a split child has no replica yet, returns its parent. */
  groupOf(key: string): number {
    const digits = Buffer.from(key).toString('hex');
    let world: GroupWorld | undefined = this.#first;
    let group = 0;
    for (; world !== undefined; world = this.#worlds.get(world.heirOf(digits))) group = world.group;
    return group;
  }

  touched(replica: Replica): void {
    if (!this.#touched.includes(replica)) this.#touched.push(replica);
  }

  // ---- ReplicaObserver

  came(holding: Holding, origin: Origin | null): void {
    const world = this.#worlds.get(holding.group) ?? this.#bornOf(holding, origin);
    world.came(holding);
  }

  born(holding: Holding, birth: SplitChild): void {
    for (const invariant of this.#invariants) invariant.born?.(holding, birth);
    this.#worlds.get(birth.parent)?.deepCheck(holding.node.holdings.find(birth.parent) ?? holding);
    this.#worlds.get(birth.group)?.deepCheck(holding);
  }

  /** Creates the checker of a split child, whose committed log starts as the parent's log up to the split. */
  #bornOf({ group, node }: Holding, origin: Origin | null): GroupWorld {
    const parent = this.#worlds.get(origin?.parent ?? 0);
    const committed = parent?.committed.slice(0, origin?.index) ?? [];
    const scope = parent?.partedWith(group) ?? EVERYTHING;
    if (origin === null || committed.length < origin.index || committed.at(-1)?.term !== origin.term)
      this.fail('SplitAlike', `node ${node.id} has a replica of group ${group}, which no committed split created`);
    return this.#begin(group, { origin, scope, committed });
  }

  started(holding: Holding, recovered: Recovered | null): void {
    this.#worlds.get(holding.group)?.started(holding, recovered);
  }

  /** Returns the entries that a snapshot at this index and term covers, from any disk that has had them. */
  history(group: number, index: number, term: number): readonly Head[] {
    for (const { image, lost } of this.#worlds.get(group)?.holdings ?? []) {
      for (const known of [image, lost]) if (known?.log[index - 1]?.term === term) return known.log.slice(0, index);
    }
    this.fail(
      'StateMachineSafety',
      `a replica of group ${group} starts after entry ${index} of term ${term}, which no replica has written`,
    );
    return [];
  }

  onSubmit(holding: Holding, submission: Submission): void {
    this.#worlds.get(holding.group)?.onSubmit(holding, submission);
    for (const invariant of this.#invariants) invariant.onSubmit?.(holding, submission);
  }

  // ---- Client and peer traffic

  asked(connection: object, frame: Uint8Array): void {
    for (const invariant of this.#invariants) invariant.asked?.(connection, frame);
  }

  answered(connection: object, frame: Uint8Array): void {
    for (const invariant of this.#invariants) invariant.answered?.(connection, frame);
  }

  applied(batch: string): void {
    for (const invariant of this.#invariants) invariant.applied?.(batch);
  }

  /** Called when a node sends a frame to a peer. */
  sent(from: Replica, frame: Uint8Array): void {
    if (!isRaftFrame(frame)) return;
    for (const { group, message } of messagesOf(frame)) {
      const holding = from.holdings.find(group);
      if (holding !== undefined) this.#worlds.get(group)?.onSend(holding, message);
      else this.fail('GoneForGood', `${message.type} is sent as replica ${message.from} by a node that has no replica of group ${group}`);
    }
  }

  // ---- Checks

  /** Checks the nodes that ran since the last call. Called after every event. Throws the first Violation. */
  check(): void {
    if (this.#touched.length > 0) {
      for (const replica of this.#touched) {
        this.#checkOne(replica);
        this.onChecked?.(replica);
      }
      this.#touched.length = 0;
    }
    if (this.finding !== null) throw this.finding;
  }

  /** Runs the expensive checks on these nodes now. Throws the first Violation. */
  look(replicas: readonly Replica[]): void {
    for (const replica of replicas) this.#look(replica);
    if (this.finding !== null) throw this.finding;
  }

  #checkOne(replica: Replica): void {
    if (replica.host === null || replica.node === null) return;
    for (const holding of replica.holdings.all) {
      if (holding.raft === null) continue;
      this.#worlds.get(holding.group)?.afterEvent(holding);
      for (const invariant of this.#afterEventHooks) invariant.afterEvent(holding);
    }
    if (++this.#steps % LOOK_EVERY === 0) this.#look(replica);
  }

  /**
   * Polls the storage first, because it may have failed or completed writes that the disk image does not reflect yet.
   */
  #look(replica: Replica): void {
    if (replica.failed !== null || replica.storage === null || replica.storage.poll().failureCode !== 0) return;
    for (const holding of replica.holdings.all) {
      if (holding.isGone) continue;
      this.#worlds.get(holding.group)?.deepCheck(holding);
      for (const invariant of this.#invariants) invariant.deepCheck?.(holding);
    }
  }
}

export function messagesOf(frame: Uint8Array): readonly IncomingMessage[] {
  const view = new DataView(frame.buffer, frame.byteOffset);
  const headEnd = PEER_PREFIX_BYTES + view.getUint32(4, true);
  return decodeRaftFrame(frame.subarray(PEER_PREFIX_BYTES, headEnd), frame.length - headEnd);
}
