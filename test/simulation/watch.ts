// Who looks whether all is well, after every step, and what they are told.
import { DEFAULT_GROUP } from '../../ts/proto/frame.js';
import { decodeRaftFrame, type IncomingMessage, PEER_PREFIX_BYTES } from '../../ts/proto/peer-frames.js';
import type { GroupBirth } from '../../ts/storage/index.js';
import { isRaftFrame } from '../../ts/transport/memory-network.js';
import type { Head, Recovered, Submission } from './disk-image.js';
import type { Holding } from './holding.js';
import type { HoldingsWatch, Origin } from './holdings.js';
import { OF_THE_CLUSTER } from './invariants/index.js';
import type { Replica } from './replica.js';
import { EVERYTHING } from './scope.js';
import { asking, GroupWorld, type Invariant } from './world.js';

/** What went wrong, in one line that begins with the invariant's name. */
export class Finding extends Error {
  readonly invariant: string;

  constructor(invariant: string, what: string) {
    super(`${invariant}: ${what}`);
    this.invariant = invariant;
  }
}

const LOOK_EVERY = 64;

export class Watch implements HoldingsWatch {
  /** The first one. */
  finding: Finding | null = null;
  /** Behind the invariants, for each node to which something has happened. */
  onChecked: ((replica: Replica) => void) | null = null;
  readonly #first: GroupWorld;
  readonly #worlds = new Map<number, GroupWorld>();
  readonly #invariants: readonly Invariant[];
  readonly #stepped: ReturnType<typeof asking<'stepped'>>;
  /** Each once; nearly always one. */
  readonly #touched: Replica[] = [];
  #steps = 0;

  constructor() {
    this.#invariants = OF_THE_CLUSTER.map((make) => make(this));
    this.#stepped = asking(this.#invariants, 'stepped');
    this.#first = this.#begin(DEFAULT_GROUP, { origin: null, scope: EVERYTHING, committed: [] });
  }

  #begin(group: number, beginning: ConstructorParameters<typeof GroupWorld>[1]): GroupWorld {
    const world = new GroupWorld(group, beginning, (invariant, what) => this.fail(invariant, what));
    this.#worlds.set(group, world);
    return world;
  }

  fail(invariant: string, what: string): void {
    this.finding ??= new Finding(invariant, what);
  }

  /** These are nodes of the cluster, or are going to be. */
  add(...nodes: readonly Replica[]): void {
    for (const { holdings } of nodes) this.#first.holdings.push(holdings.first);
  }

  /** Each with what was committed in it. */
  get groups(): readonly GroupWorld[] {
    return [...this.#worlds.values()];
  }

  /** The group that has this key; or that had it last, if the one that it was parted off to has never been anywhere. */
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

  // ---- HoldingsWatch

  came(holding: Holding, origin: Origin | null): void {
    const world = this.#worlds.get(holding.group) ?? this.#bornOf(holding, origin);
    world.came(holding);
  }

  born(holding: Holding, birth: GroupBirth): void {
    for (const invariant of this.#invariants) invariant.born?.(holding, birth);
    this.#worlds.get(birth.parent)?.looked(holding.node.holdings.find(birth.parent) ?? holding);
    this.#worlds.get(birth.group)?.looked(holding);
  }

  /** A group begins with all that its parent had committed up to the split. */
  #bornOf({ group, node }: Holding, origin: Origin | null): GroupWorld {
    const parent = this.#worlds.get(origin?.parent ?? 0);
    const committed = parent?.committed.slice(0, origin?.index) ?? [];
    const scope = parent?.partedWith(group) ?? EVERYTHING;
    if (origin === null || committed.length < origin.index || committed.at(-1)?.term !== origin.term)
      this.fail('SplitAlike', `${node.id} has a replica of group ${group}, which no committed split has made`);
    return this.#begin(group, { origin, scope, committed });
  }

  started(holding: Holding, recovered: Recovered | null): void {
    this.#worlds.get(holding.group)?.started(holding, recovered);
  }

  /** As some disk has had them: what a snapshot that ends with this entry stands for. */
  history(group: number, index: number, term: number): readonly Head[] {
    for (const { image, lost } of this.#worlds.get(group)?.holdings ?? []) {
      for (const known of [image, lost]) if (known?.log[index - 1]?.term === term) return known.log.slice(0, index);
    }
    this.fail(
      'StateMachineSafety',
      `group ${group} begins behind ${term}/${index} somewhere, an entry that nobody had`,
    );
    return [];
  }

  submitted(holding: Holding, submission: Submission): void {
    this.#worlds.get(holding.group)?.submitted(holding, submission);
    for (const invariant of this.#invariants) invariant.submitted?.(holding, submission);
  }

  // ---- what travels

  asked(connection: object, frame: Uint8Array): void {
    for (const invariant of this.#invariants) invariant.asked?.(connection, frame);
  }

  answered(connection: object, frame: Uint8Array): void {
    for (const invariant of this.#invariants) invariant.answered?.(connection, frame);
  }

  applied(batch: string): void {
    for (const invariant of this.#invariants) invariant.applied?.(batch);
  }

  /** A frame leaves. */
  sent(from: Replica, frame: Uint8Array): void {
    if (!isRaftFrame(frame)) return;
    for (const { group, message } of messagesOf(frame)) {
      const holding = from.holdings.find(group);
      if (holding !== undefined) this.#worlds.get(group)?.sent(holding, message);
      else this.fail('GoneForGood', `${message.type} of ${message.from}, which has no replica of group ${group}`);
    }
  }

  // ---- looking

  /** After every event. @throws Finding */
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

  /** All that costs more, now. @throws Finding */
  look(replicas: readonly Replica[]): void {
    for (const replica of replicas) this.#look(replica);
    if (this.finding !== null) throw this.finding;
  }

  #checkOne(replica: Replica): void {
    if (replica.host === null || replica.node === null) return;
    for (const holding of replica.holdings.all) {
      if (holding.raft === null) continue;
      this.#worlds.get(holding.group)?.stepped(holding);
      for (const invariant of this.#stepped) invariant.stepped(holding);
    }
    if (++this.#steps % LOOK_EVERY === 0) this.#look(replica);
  }

  /** The storage may have failed, or finished something, since the replica asked it last: the image knows as much afterwards. */
  #look(replica: Replica): void {
    if (replica.failed !== null || replica.storage === null || replica.storage.poll().failed !== 0) return;
    for (const holding of replica.holdings.all) {
      if (holding.isGone) continue;
      this.#worlds.get(holding.group)?.looked(holding);
      for (const invariant of this.#invariants) invariant.looked?.(holding);
    }
  }
}

export function messagesOf(frame: Uint8Array): readonly IncomingMessage[] {
  const view = new DataView(frame.buffer, frame.byteOffset);
  const headEnd = PEER_PREFIX_BYTES + view.getUint32(4, true);
  return decodeRaftFrame(frame.subarray(PEER_PREFIX_BYTES, headEnd), frame.length - headEnd);
}
