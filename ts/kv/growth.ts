// Keeps new data out of the log while too few disks have room for it (docs/internals/disk-space.md).
//
// A client's deletions and lock renewals share batches and a session with its other writes, so rejecting a whole batch
// would block them. Instead, the leader removes the values of each command that adds data, and marks it as refused.
// A command whose growth shows only when it runs is marked `noGrowth`, and is rolled back if it adds data.
//
// SAFETY: a client that retries a batch may put two copies into the log, of which only one is refused.
// Claim:   each write takes effect at most once, and its client learns the true outcome.
// Why:     the copies have the same session, sequence number and keys. A shard therefore accepts or rejects them alike,
//          executes only the first, and answers the others with its results. Apply reads the marks, never free space.
// Tested:  test/sim/scenarios/disk-space.test.ts, and the simulator's fault no-room
import { toLatin1 } from '../base/bytes.js';
import { DEBUG_ASSERTIONS, invariant } from '../base/invariant.js';
import type { ClusterView } from '../multiraft/cluster-view.js';
import type { ReplicaView } from '../multiraft/replica-handle.js';
import {
  COMMAND,
  COMMAND_FLAG,
  type DecodedCommand,
  decodeBatchKind,
  decodeBatchSummary,
  decodeCommands,
  KIND_SPECS,
  replaceCommands,
} from '../proto/command-batch.js';
import { FRAME } from '../proto/frame.js';
import { nodeOf } from '../proto/replica-ids.js';
import { isSystemRequest } from '../proto/system-frames.js';
import type { KvFeatures } from './features.js';

/** The value of a `lock` command starts with the id of its request, which has this size. */
const LOCK_REQUEST_ID_BYTES = 16;

/**
 * Admits commands that add data in order to free more, such as a snapshot that replaces older data. Returns the share
 * of the reserve, from 0 to 1, that may be in use when the command is accepted. With 0, the command needs room.
 */
export type ReservePolicy = (command: DecodedCommand) => number;

type GrowthRules = Pick<KvFeatures, 'checksOwnGrowth'> & { readonly reservePolicy: ReservePolicy };

export class GrowthLimiter {
  readonly #cluster: Pick<ClusterView, 'links' | 'nodeReports' | 'shardMap'>;
  readonly #replica: Pick<ReplicaView, 'latestConf'>;
  readonly #rules: GrowthRules;

  constructor(
    cluster: Pick<ClusterView, 'links' | 'nodeReports' | 'shardMap'>,
    replica: Pick<ReplicaView, 'latestConf'>,
    rules: GrowthRules,
  ) {
    this.#cluster = cluster;
    this.#replica = replica;
    this.#rules = rules;
  }

  /** Returns true if a quorum of the shard's voters has room for `bytes`, or if all reachable voters have. */
  hasRoomFor(bytes: number): boolean {
    const { nodeReports } = this.#cluster;
    return (
      bytes <= nodeReports.leastRoomBytes || this.#doVotersHaveSpace((node) => nodeReports.roomBytesOf(node) >= bytes)
    );
  }

  /** The free part of the reserve that a quorum of the voters has at least. Infinity if they have room. */
  get reserveLeftBytes(): number {
    const leftOn = (node: number) => this.#cluster.nodeReports.reserveOf(node)?.leftBytes ?? Number.POSITIVE_INFINITY;
    const candidates = this.#replica.latestConf.allVoters.map((id) => leftOn(nodeOf(id)));
    return Math.max(0, ...candidates.filter((bytes) => this.#doVotersHaveSpace((node) => leftOn(node) >= bytes)));
  }

  /** False while every node has room, so that `restrict` changes no batch. */
  get mayRestrict(): boolean {
    return this.#cluster.nodeReports.leastRoomBytes <= 0;
  }

  /** Returns what to propose instead of the valid batch `body`, or undefined if it may be proposed as it is. */
  restrict(body: Uint8Array): { readonly body: Uint8Array; readonly hasRefusal: boolean } | undefined {
    if (!this.mayRestrict || isSystemRequest(FRAME.write, body)) return undefined;
    const hasRoom = this.hasRoomFor(1);
    if (hasRoom && decodeBatchKind(body) !== 'crossShard') return undefined;
    const lacksRoom = ({ kind, key }: DecodedCommand): boolean =>
      KIND_SPECS[kind]?.addsDataToKey === true && !(hasRoom && this.#hasRoomAt(key));
    const commands = decodeCommands(body);
    let marks = 0;
    // A command and its sub-commands (`parts`) are accepted or refused together. Only the command carries the mark.
    for (let start = 0, end = 0; start < commands.length; start = end) {
      const first = commands[start] as DecodedCommand;
      end = start + 1 + first.parts;
      const parts = commands.slice(start, end);
      if (!parts.some(lacksRoom) || this.#mayUseReserve(first)) continue;
      const isRefused = !this.#rules.checksOwnGrowth(first);
      if (isRefused) for (const [i, part] of parts.entries()) commands[start + i] = withoutData(part);
      const mark = isRefused ? COMMAND_FLAG.refused : COMMAND_FLAG.noGrowth;
      commands[start] = { ...(commands[start] as DecodedCommand), flags: first.flags | mark };
      marks |= mark;
    }
    if (marks === 0) return undefined;
    const restricted = replaceCommands(body, commands);
    if (DEBUG_ASSERTIONS) assertSameBatch(body, restricted);
    return { body: restricted, hasRefusal: (marks & COMMAND_FLAG.refused) !== 0 };
  }

  /**
   * Returns whether the shard of `key` has room. A participant cannot refuse the writes of a committed transaction, so
   * the coordinator checks the participant's room beforehand.
   */
  #hasRoomAt(key: Uint8Array): boolean {
    const { nodeReports, shardMap } = this.#cluster;
    return this.#doNodesHaveSpace(
      shardMap.shardOf(toLatin1(key))?.nodes ?? [],
      (node) => nodeReports.roomBytesOf(node) > 0,
    );
  }

  #mayUseReserve(command: DecodedCommand): boolean {
    const share = this.#rules.reservePolicy(command);
    const hasEnoughLeft = (node: number): boolean => {
      const reserve = this.#cluster.nodeReports.reserveOf(node);
      return reserve === undefined || reserve.leftBytes >= (1 - share) * reserve.bytes;
    };
    return share > 0 && this.#doVotersHaveSpace(hasEnoughLeft);
  }

  #doVotersHaveSpace(hasSpace: (node: number) => boolean): boolean {
    const { voters, outgoing } = this.#replica.latestConf;
    return [voters, outgoing].every((members) => this.#doNodesHaveSpace(members.map(nodeOf), hasSpace));
  }

  /** True if a quorum has space. Also true if all reachable nodes have, because space is then not the problem. */
  #doNodesHaveSpace(nodes: readonly number[], hasSpace: (node: number) => boolean): boolean {
    const reachable = nodes.filter((node) => this.#cluster.links.canReach(node));
    const count = reachable.filter(hasSpace).length;
    return count === reachable.length || 2 * count > nodes.length;
  }
}

function assertSameBatch(original: Uint8Array, restricted: Uint8Array): void {
  const [before, after] = [decodeBatchSummary(original), decodeBatchSummary(restricted)];
  invariant(
    before.session === after.session && before.sequence === after.sequence && before.headerCount === after.headerCount,
    'a restricted batch keeps its session, its sequence number and its commands',
  );
}

/** Removes the value that a command would store or compare. A `lock` keeps the request id at its start. */
function withoutData(command: DecodedCommand): DecodedCommand {
  if (!KIND_SPECS[command.kind]?.addsDataToKey && command.kind !== COMMAND.valueIs) return command;
  return { ...command, value: command.value.subarray(0, command.kind === COMMAND.lock ? LOCK_REQUEST_ID_BYTES : 0) };
}
