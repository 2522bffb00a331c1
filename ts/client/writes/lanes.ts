// Routes cross-shard writes, and keeps them ordered with all other writes to the same keys.
//
// A cross-shard write is sent whole to its coordinator shard. A shard can therefore have these write pipelines:
//
// - The *plain* pipeline carries ordinary single-shard writes.
// - The *cross-shard* pipeline carries the writes that the shard coordinates.
// - The *blocked* pipeline carries writes that ran into a long-held transaction lock, so that they delay only each
//   other.
// - A *detached* pipeline accepts no new writes, and only finishes those that it has.
//
// SAFETY: writes to one key are applied in call order, even if they use different pipelines.
// Claim:   a write enters a pipeline only if every earlier write to one of its keys has received a response or is in
//          the same pipeline. A timeout or abort does not count as a response.
// Why:     all writes outside the plain pipelines, including waiting ones, are tracked by key. Plain writes are too
//          numerous to track, so a write enters another pipeline only after all earlier plain writes to its shards have
//          received a response. Keys with equal hashes are treated as one key, which only adds ordering.
// Tested:  test/scenarios/shards/transaction-order.test.ts
import type { Bytes } from '../../base/bytes.js';
import { COMMAND, COMMAND_FLAG } from '../../proto/command-batch.js';
import type { Command } from '../options.js';
import { Pipelines } from '../pipelines.js';
import { contains, overlap, type Range } from '../range.js';
import type { Shard, Shards } from '../shards.js';
import type { WriteCall } from './call.js';
import type { LooseWrite } from './parcel.js';
import type { WritePipeline } from './pipeline.js';

/**
 * After a shard has blocked a cross-shard pipeline, all writes that involve it use it as their coordinator for this
 * long. They then delay only each other.
 */
const APART_MS = 10_000;

const { put, append, increment, transact, touch, redis } = COMMAND;
const MAY_BE_WIDE: ReadonlySet<number> = new Set([put, append, COMMAND.delete, increment, transact, touch, redis]);

/** The key hashes and the shards that a write touches. */
export interface Footprint {
  readonly hashes: readonly number[];
  readonly shards: readonly Shard[];
  /**
   * The default coordinator. All clients choose it in the same way, so that writes to the same keys reach one
   * coordinator and share its transaction locks.
   */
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

/** Returns the FNV-1a hash of the key's bytes, reduced to 30 bits so that V8 stores it as a small integer. */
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
  /** The blocked pipelines; see the file header. */
  readonly #sidings: Pipelines<WritePipeline>;
  /** The writes outside the plain pipelines, in the order of their submission. `prune` removes finished ones. */
  #placed: Placed[] = [];
  readonly #byKey = new Map<number, Placed[]>();
  /**
   * The key hashes of writes that wait in the router. The next two fields hold their shards, and the ranges of waiting
   * deletions.
   */
  readonly #waitingKeys = new Set<number>();
  readonly #waitingShards = new Map<number, Shard>();
  #waitingRanges: Range[] = [];
  /** The ranges of the deletions in detached pipelines. */
  readonly #asideRanges = new Map<WriteCall, Range>();
  /** For each isolated group, the time at which its isolation ends. See `ISOLATION_MS`. */
  readonly #apart = new Map<number, number>();

  constructor(open: (shard: Shard) => WritePipeline) {
    // A coordinator stays valid after it splits, so disable the stale-route check.
    const openLane = (shard: Shard): WritePipeline => open({ ...shard, neighbour: 0 });
    this.#lanes = new Pipelines(openLane);
    this.#sidings = new Pipelines(openLane);
  }

  /** True if any write is tracked, so that single-shard writes must also go through `chooseRoute`. */
  get isInUse(): boolean {
    return this.#placed.length + this.#asideRanges.size > 0 || this.hasWaiting;
  }

  get hasWaiting(): boolean {
    return this.#waitingKeys.size + this.#waitingRanges.length > 0;
  }

  /**
   * Chooses how to send a write without reordering it.
   *
   * @returns A cross-shard or blocked pipeline; 'plain' for the shard's plain pipeline; 'alone' for a new detached
   *   pipeline; or 'wait' if earlier writes must finish first.
   */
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

  /** Returns true if `conflicts` holds for the range of a waiting or detached deletion. */
  #isDeleted(meets: (range: Range) => boolean): boolean {
    for (const range of this.#asideRanges.values()) if (meets(range)) return true;
    return this.#waitingRanges.some(meets);
  }

  /**
   * Returns the pipeline that holds the unfinished earlier writes to these keys, undefined if there are none, or 'wait'
   * if a new write cannot be queued after them.
   */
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

  /**
   * Returns true if a single-shard write may join the pipeline of a pending cross-shard write to its key. It may not
   * follow only other single-shard writes there, or the key would never return to the plain pipeline. Appends are
   * excluded, because their whole value would be copied to the coordinator.
   */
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

  /** Adds a write to a cross-shard or blocked pipeline, and tracks it. If this throws, the write was not added. */
  put(lane: WritePipeline, call: WriteCall, commands: readonly Command[], { hashes, shards, home }: Footprint): void {
    lane.put(call, withWidth(commands, COMMAND_FLAG.wide));
    this.#note({ hashes, shards, home, call, lane });
  }

  /** Tracks a write in a detached pipeline, so that later writes to its keys wait for its response. */
  noteAside(pipeline: WritePipeline, call: WriteCall, footprint: Footprint): void {
    const { deletion } = call.shape;
    if (deletion === undefined) this.#note({ ...footprint, call, lane: pipeline });
    else this.#asideRanges.set(call, deletion.rest);
  }

  /**
   * Stops routing to a cross-shard or blocked pipeline, whose writes stay tracked. Returns false for any other
   * pipeline.
   */
  end(pipeline: WritePipeline): boolean {
    const lanes = [this.#lanes, this.#sidings].find((each) => each.find(pipeline.group) === pipeline);
    lanes?.end(pipeline);
    return lanes !== undefined;
  }

  #note(placed: Placed): void {
    this.#placed.push(placed);
    for (const hash of placed.hashes) if (!this.#byKey.get(hash)?.push(placed)) this.#byKey.set(hash, [placed]);
  }

  /** Tracks a waiting write, so that later writes to its keys wait too. */
  noteWaiting({ hashes, shards }: Footprint): void {
    for (const hash of hashes) this.#waitingKeys.add(hash);
    for (const shard of shards) this.#waitingShards.set(shard.group, shard);
  }

  /**
   * Returns true if a deletion of `range` must wait for earlier writes. Only the hashes of their keys are known, so the
   * check uses their shards.
   */
  holdsDeletion(part: Range, order: number): boolean {
    const meets = (range: Range): boolean => overlap(range, part);
    return (
      this.#placed.some(({ call, shards }) => call.order < order && call.isOpen && shards.some(meets)) ||
      [...this.#waitingShards.values()].some(meets) ||
      this.#isDeleted(meets)
    );
  }

  /** Tracks a waiting deletion, so that later writes to its range wait too. */
  noteWaitingDeletion(range: Range): void {
    this.#waitingRanges.push(range);
  }

  /** Forgets all waiting writes. The router calls this before it routes them again, in order. */
  clearWaiting(): void {
    this.#waitingKeys.clear();
    this.#waitingShards.clear();
    this.#waitingRanges = [];
  }

  /**
   * Stops tracking writes that a pipeline has returned, and isolates `group` unless it is 0 (see
   * `PipelineOwner.onBlocked`). Returns the writes without their cross-shard flag.
   */
  takeBack(loose: readonly LooseWrite[], group: number, now: number): LooseWrite[] {
    const calls = new Set(loose.map(({ call }) => call));
    this.#keep(this.#placed.filter(({ call }) => call.isOpen && !calls.has(call)));
    for (const call of calls) this.#asideRanges.delete(call);
    if (group !== 0) this.#apart.set(group, now + APART_MS);
    return loose.map(({ call, commands }) => ({ call, commands: withWidth(commands, 0) }));
  }

  /** Removes finished writes. The index is rebuilt only when about half of the tracked writes are settled. */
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
