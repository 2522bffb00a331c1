// Writes over several shards. Each goes whole to one group, its home, by a pipeline beside that of the group's plain writes: a lane.
//
// SAFETY: the writes to a key keep their order, although they take different ways.
// Claim:   a write is given to a pipeline only when each earlier one with one of its keys is answered, or is in that same pipeline.
//          That a caller has given up is no answer.
// Why:     what is in a lane, is set aside or waits is known by its keys. Plain writes are too many for that: a write enters a lane when all earlier
//          plain ones to its shards are answered. Keys with the same hash count as one, which only adds order.
// Checked: test/scenarios/shards/transaction-order.test.ts
import type { Bytes } from '../../base/bytes.js';
import { COMMAND, COMMAND_FLAG } from '../../proto/command-batch.js';
import type { Command } from '../options.js';
import { Pipelines } from '../pipelines.js';
import { contains, overlap, type Range } from '../range.js';
import type { Shard, Shards } from '../shards.js';
import type { WriteCall } from './call.js';
import type { LooseWrite } from './parcel.js';
import type { WritePipeline } from './pipeline.js';

/** After a shard has held up a lane, all writes that need it go to its own lane for so long. There they hold up only each other. */
const APART_MS = 10_000;

const { put, append, increment, transact, touch, redis } = COMMAND;
const MAY_BE_WIDE: ReadonlySet<number> = new Set([put, append, COMMAND.delete, increment, transact, touch, redis]);

/** Where the keys of a write are. */
export interface Footprint {
  readonly hashes: readonly number[];
  readonly shards: readonly Shard[];
  /** Where it goes if nothing speaks against it. All clients choose alike, so that writes to the same keys meet and share their loans. */
  readonly home: Shard;
}

export function footprintOf(map: Shards, commands: readonly Command[]): Footprint {
  const hashes: number[] = [];
  const shards: Shard[] = [];
  for (const { key } of commands) {
    if (key.length === 0) continue;
    const shard = map.of(key);
    hashes.push(hashOf(key));
    if (!shards.some(({ group }) => group === shard.group)) shards.push(shard);
  }
  const [first = map.of('')] = shards;
  const isChosen = commands[0]?.kind !== COMMAND.transact;
  return { hashes, shards, home: isChosen ? first : shards.reduce((a, b) => (a.group > b.group ? a : b), first) };
}

/** FNV-1a of its bytes, as a small integer. */
function hashOf(key: Bytes): number {
  let hash = 0x811c9dc5;
  for (let i = 0; i < key.length; i++) {
    const byte = typeof key === 'string' ? key.charCodeAt(i) : (key[i] ?? 0);
    if (byte > 0x7f && typeof key === 'string') return hashOf(Buffer.from(key));
    hash = Math.imul(hash ^ byte, 0x01000193);
  }
  return hash >>> 2;
}

interface Placed extends Footprint {
  readonly call: WriteCall;
  readonly lane: WritePipeline;
}

export class WriteLanes {
  readonly #lanes: Pipelines<WritePipeline>;
  /** Lanes for writes whose keys stay lent. There they hold up only each other. */
  readonly #sidings: Pipelines<WritePipeline>;
  /** In order. Those that are done go now and then. */
  #placed: Placed[] = [];
  readonly #byKey = new Map<number, Placed[]>();
  /** Of writes that wait. */
  readonly #waitingKeys = new Set<number>();
  readonly #waitingShards = new Map<number, Shard>();
  #waitingRanges: Range[] = [];
  /** Deletions in pipelines that are set aside. */
  readonly #asideRanges = new Map<WriteCall, Range>();
  /** Until when, by group. */
  readonly #apart = new Map<number, number>();

  constructor(open: (shard: Shard) => WritePipeline) {
    const openLane = (shard: Shard): WritePipeline => open({ ...shard, neighbour: 0 }); // a home stays one, however it splits
    this.#lanes = new Pipelines(openLane);
    this.#sidings = new Pipelines(openLane);
  }

  /** Must plain writes ask here? */
  get isInUse(): boolean {
    return this.#placed.length + this.#asideRanges.size > 0 || this.hasWaiting;
  }

  get hasWaiting(): boolean {
    return this.#waitingKeys.size + this.#waitingRanges.length > 0;
  }

  /** The lane that this write has to take. `alone`: a plain pipeline that is set aside from the start. */
  wayOf(
    call: WriteCall,
    commands: readonly Command[],
    { hashes, shards, home }: Footprint,
    now: number,
  ): WritePipeline | 'plain' | 'alone' | 'wait' {
    const kind = commands[0]?.kind ?? 0;
    const hasKeyIn = (range: Range) => commands.some(({ key }) => key.length > 0 && contains(range, Buffer.from(key)));
    if (this.#isDeleted(hasKeyIn)) return 'wait';
    const lane = this.#laneBefore(hashes);
    if (lane === 'wait') return lane;
    const apart =
      this.#apart.size === 0 ? undefined : shards.find(({ group }) => now < (this.#apart.get(group) ?? now));
    if (call.isHeldUp && MAY_BE_WIDE.has(kind)) {
      const siding = this.#sidings.of(apart ?? home);
      return (lane ?? siding) === siding ? siding : 'wait';
    }
    if (call.isHeldUp) return lane === undefined ? 'alone' : 'wait';
    if (lane === undefined) return shards.length > 1 ? this.#lanes.of(apart ?? home) : 'plain';
    if (lane.silence.isLong(now) || (apart !== undefined && apart.group !== lane.group)) return 'wait';
    return shards.length > 1 || this.#follows(hashes, kind) ? lane : 'wait';
  }

  /** Does one of the earlier deletions meet it that are in no plain pipeline? */
  #isDeleted(meets: (range: Range) => boolean): boolean {
    for (const range of this.#asideRanges.values()) if (meets(range)) return true;
    return this.#waitingRanges.some(meets);
  }

  /** The one that has the earlier writes to these keys. */
  #laneBefore(hashes: readonly number[]): WritePipeline | undefined | 'wait' {
    let lane: WritePipeline | undefined;
    for (const hash of hashes) {
      if (this.#waitingKeys.has(hash)) return 'wait';
      const before = this.#openOf(hash)?.at(-1);
      if (before === undefined) continue;
      if (before.call.done || before.lane.isAside || before.lane !== (lane ?? before.lane)) return 'wait';
      lane = before.lane;
    }
    return lane;
  }

  /** A plain write follows a wide one, but not its likes: they would never find back. An append would copy its whole value there. */
  #follows(hashes: readonly number[], kind: number): boolean {
    const isWide = ({ shards, call }: Placed): boolean => shards.length > 1 && !call.done;
    return MAY_BE_WIDE.has(kind) && kind !== append && hashes.some((hash) => this.#byKey.get(hash)?.some(isWide));
  }

  get all(): WritePipeline[] {
    return [...this.#lanes.all(), ...this.#sidings.all()];
  }

  flush(mayGoOn: () => boolean): void {
    this.#lanes.flush(mayGoOn);
    this.#sidings.flush(mayGoOn);
  }

  #openOf(hash: number): Placed[] | undefined {
    const placed = this.#byKey.get(hash);
    while (placed?.at(-1)?.call.isOpen === false) placed.pop();
    return placed;
  }

  /** @throws EraftError, TypeError: nothing was kept of it then */
  put(lane: WritePipeline, call: WriteCall, commands: readonly Command[], { hashes, shards, home }: Footprint): void {
    lane.put(call, withWidth(commands, COMMAND_FLAG.wide));
    this.#note({ hashes, shards, home, call, lane });
  }

  /** Later writes with one of its keys wait until it is answered. */
  noteAside(pipeline: WritePipeline, call: WriteCall, footprint: Footprint): void {
    const { deletion } = call.shape;
    if (deletion === undefined) this.#note({ ...footprint, call, lane: pipeline });
    else this.#asideRanges.set(call, deletion.rest);
  }

  /** False: it is none of the lanes. Their writes are noted already. */
  end(pipeline: WritePipeline): boolean {
    const lanes = [this.#lanes, this.#sidings].find((each) => each.find(pipeline.group) === pipeline);
    lanes?.end(pipeline);
    return lanes !== undefined;
  }

  #note(placed: Placed): void {
    this.#placed.push(placed);
    for (const hash of placed.hashes) if (!this.#byKey.get(hash)?.push(placed)) this.#byKey.set(hash, [placed]);
  }

  /** Later writes with one of its keys wait behind it. */
  noteWaiting({ hashes, shards }: Footprint): void {
    for (const hash of hashes) this.#waitingKeys.add(hash);
    for (const shard of shards) this.#waitingShards.set(shard.group, shard);
  }

  /** Must a deletion of this part of a shard wait? Of other writes only their shards are known. */
  holdsDeletion(part: Range, order: number): boolean {
    const meets = (range: Range): boolean => overlap(range, part);
    return (
      this.#placed.some(({ call, shards }) => call.order < order && call.isOpen && shards.some(meets)) ||
      [...this.#waitingShards.values()].some(meets) ||
      this.#isDeleted(meets)
    );
  }

  /** Later writes to its range wait behind it. */
  noteWaitingDeletion(range: Range): void {
    this.#waitingRanges.push(range);
  }

  /** All that wait are about to ask anew, in order. */
  clearWaiting(): void {
    this.#waitingKeys.clear();
    this.#waitingShards.clear();
    this.#waitingRanges = [];
  }

  /** See `PipelineOwner.heldUpBy`. Returns them as they were called. */
  takeBack(loose: readonly LooseWrite[], group: number, now: number): LooseWrite[] {
    const calls = new Set(loose.map(({ call }) => call));
    this.#keep(this.#placed.filter(({ call }) => call.isOpen && !calls.has(call)));
    for (const call of calls) this.#asideRanges.delete(call);
    if (group !== 0) this.#apart.set(group, now + APART_MS);
    return loose.map(({ call, commands }) => ({ call, commands: withWidth(commands, 0) }));
  }

  /** Forgets what is answered, when that is worth it. */
  sweep(): void {
    for (const call of this.#asideRanges.keys()) if (!call.isOpen) this.#asideRanges.delete(call);
    if (this.#placed[this.#placed.length >> 1]?.call.done) this.#keep(this.#placed.filter(({ call }) => call.isOpen));
  }

  #keep(kept: readonly Placed[]): void {
    this.#placed = [];
    this.#byKey.clear();
    for (const placed of kept) this.#note(placed);
  }
}

function withWidth<C extends Command>(commands: readonly C[], flag: number): C[] {
  return commands.map((command, i) =>
    i > 0 ? command : { ...command, flags: (command.flags & ~COMMAND_FLAG.wide) | flag },
  );
}
