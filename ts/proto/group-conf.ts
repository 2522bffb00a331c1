// Codec for a Raft group's configuration, which is the payload of a configuration entry (ConfState in
// proto/command.fbs). Each shard is one group. The meta group is the first one, and the others are created by splitting
// a parent group.
import { Builder } from 'flatbuffers';
import type { FeatureLevel } from '../base/feature-level.js';
import { BUILD } from '../base/version.js';
import type { ConfState, ReplicaId } from '../raft/messages.js';
import { NO_VERDICT, type Verdict } from './consistency.js';
import { BACKUP_TARGET_LENGTH_MAX, type BackupSetting, isBackupSetting } from './continuous-backup.js';
import { ConfState as ConfTable } from './generated/command/conf-state.js';
import { Member as MemberTable } from './generated/command/member.js';
import {
  isSplitLimitOverrides,
  pickSplitLimits,
  type ShardOrigin,
  SPLIT_CAUSES,
  type SplitLimits,
} from './splitting.js';
import { malformed, readU64, TableReader } from './table-reader.js';

/**
 * Role bits. In a joint configuration, `voter` marks the new voters and `outgoing` the old ones, so a member can have
 * both. A voter that is being demoted has `outgoing` and `learner`.
 */
export const ROLE = { voter: 1, outgoing: 2, learner: 4 } as const;
const VALID_ROLES: readonly number[] = [
  ROLE.voter,
  ROLE.outgoing,
  ROLE.voter | ROLE.outgoing,
  ROLE.learner,
  ROLE.learner | ROLE.outgoing,
];
/** The encoded role of a learner with `isJoining`. */
const JOINING_LEARNER = ROLE.learner | 8;

/** One member of a group. */
export interface Member {
  /** The id of the node's data directory, as 16 hex digits. Null if none has been recorded yet. */
  readonly directoryId: string | null;
  readonly role: number;
  /** The node's peer address, as host:port. If it is empty, each peer uses the address from its own options. */
  readonly address: string;
  /** Present from a node's join until a leader has seen it caught up (meta group only). */
  readonly isJoining?: true;
}

/** A group's members and replicated settings. */
export interface GroupConf {
  readonly members: ReadonlyMap<ReplicaId, Member>;
  /**
   * Ids are assigned in ascending order, so this is above all past and present members' ids. Zero if membership has
   * never changed.
   */
  readonly nextId: number;
  /** The target number of voters. A group with fewer members has fewer voters. */
  readonly voters: number;
  /**
   * The version of replicated behaviour that all nodes support, like etcd's cluster version. It never decreases.
   * `level.since` is the first eraft version that supports it.
   */
  readonly level: FeatureLevel;
  /** In the first configuration of a group that a split created, the id of the parent group. Otherwise zero. */
  readonly parent: number;
  /**
   * The size and load above which shards split, if an operator has set them (meta group only). They are not stored with
   * the other cluster metadata, because until the first split the meta group's keys belong to the clients.
   */
  readonly splitLimits?: Partial<SplitLimits> | undefined;
  /** The split that created this group. Absent for the meta group. */
  readonly origin?: ShardOrigin | undefined;
  /** The result of the group's consistency checks. Absent until there is one. */
  readonly verdict?: Verdict | undefined;
  /** The duration of read leases, or zero if they are off. Absent if it was never set. Shards copy the meta group's. */
  readonly readLeaseMs?: number | undefined;
  /**
   * The setting of continuous backup (meta group only). Absent if it is off. Restore and recovery write a configuration
   * without it, so a copy of a cluster never touches the original's backups.
   */
  readonly backup?: BackupSetting | undefined;
}

export const READ_LEASE_MS_MIN = 50;
/** A failed node can delay writes by one lease, which must stay well below the clients' default timeout. */
export const READ_LEASE_MS_MAX = 2_000;
/** The wire value for leases that were turned off. Zero means that the duration was never set. */
const READ_LEASES_OFF = 2 ** 32 - 1;

/** Chosen so that all members and their addresses fit in a snapshot header (`CONF_BYTES_MAX`). */
export const MEMBERS_MAX = 128;
const ADDRESS_BYTES_MAX = 256;
export const VOTERS_MAX = 31;
const VOTERS_DEFAULT = 3;
/** The wire value of a split limit that is disabled (null). Zero means that the limit was not set. */
const NO_LIMIT = Number.MAX_SAFE_INTEGER;
const NO_DIRECTORY_ID = '0'.repeat(16);
const VERSION_LENGTH_MAX = 64;

/**
 * Returns the configuration of a new cluster. By default it has the lowest feature level that this build supports,
 * because some initial nodes may run an older version.
 */
export function initialConf(ids: readonly ReplicaId[], level: FeatureLevel = BUILD.levels[0]): GroupConf {
  const member: Member = { directoryId: null, role: ROLE.voter, address: '' };
  const members = new Map(ids.map((id) => [id, member]));
  return { members, nextId: 0, voters: Math.max(VOTERS_DEFAULT, ids.length), level, parent: 0 };
}

/** Returns the voters and learners in the form that the Raft core uses. */
export function confStateOf({ members }: GroupConf): ConfState {
  const idsWithRole = (role: number): ReplicaId[] =>
    [...members].filter(([, member]) => (member.role & role) !== 0).map(([id]) => id);
  return { voters: idsWithRole(ROLE.voter), outgoing: idsWithRole(ROLE.outgoing), learners: idsWithRole(ROLE.learner) };
}

/** Returns `conf` with the roles of the given Raft configuration. Members that have no role in it are dropped. */
export function withRoles(conf: GroupConf, { voters, outgoing, learners }: ConfState): GroupConf {
  const roleOf = (id: ReplicaId): number =>
    (voters.includes(id) ? ROLE.voter : 0) +
    (outgoing.includes(id) ? ROLE.outgoing : 0) +
    (learners.includes(id) ? ROLE.learner : 0);
  const members = [...conf.members].map(([id, member]) => [id, { ...member, role: roleOf(id) }] as const);
  return { ...conf, members: new Map(members.filter(([, { role }]) => role !== 0)) };
}

/** Encodes the payload of a configuration entry. Equal configurations produce identical bytes. */
export function encodeGroupConf(conf: GroupConf): Uint8Array {
  const { members, nextId, voters, level, parent, splitLimits = {}, origin, verdict = NO_VERDICT } = conf;
  const builder = new Builder(256);
  const offsets = [...members]
    .sort(([idA], [idB]) => idA - idB)
    .map(([id, { directoryId, role, address, isJoining = false }]) => {
      const addressOffset = builder.createString(address);
      return MemberTable.createMember(
        builder,
        BigInt(id),
        BigInt(`0x${directoryId ?? NO_DIRECTORY_ID}`),
        isJoining && role === ROLE.learner ? JOINING_LEARNER : role, // a promotion ends the join
        addressOffset,
      );
    });
  const since = builder.createString(level.since);
  const vector = ConfTable.createMembersVector(builder, offsets);
  const diverged = verdict.diverged.filter((id) => members.has(id)).map(BigInt);
  // The offset zero omits the field.
  const divergedVector = diverged.length === 0 ? 0 : ConfTable.createDivergedVector(builder, diverged);
  const backupTarget = conf.backup === undefined ? 0 : builder.createString(conf.backup.target);
  const { size = 0, load = 0 } = splitLimits;
  const limits = [BigInt(size ?? NO_LIMIT), BigInt(load ?? NO_LIMIT)] as const;
  const originFields = [
    origin?.from ?? 0,
    SPLIT_CAUSES.indexOf(origin?.by ?? 'manual'),
    BigInt(origin?.limit ?? 0),
  ] as const;
  builder.finish(
    ConfTable.createConfState(
      builder,
      vector,
      BigInt(nextId),
      voters,
      level.number,
      since,
      parent,
      ...limits,
      ...originFields,
      BigInt(verdict.checkedAtMs),
      divergedVector,
      verdict.isDisputed,
      conf.readLeaseMs === 0 ? READ_LEASES_OFF : (conf.readLeaseMs ?? 0),
      backupTarget,
      BigInt(conf.backup?.fullEveryMs ?? 0),
      BigInt(conf.backup?.retentionMs ?? 0),
    ),
  );
  return builder.asUint8Array().slice();
}

/**
 * @throws ERAFT_BAD_REQUEST if member ids are unsorted, duplicated or zero, a role is invalid, or there is no voter.
 */
export function decodeGroupConf(bytes: Uint8Array): GroupConf {
  try {
    return parseGroupConf(bytes);
  } catch (error) {
    throw malformed(`cannot decode the group configuration: ${error instanceof Error ? error.message : String(error)}`);
  }
}

function parseGroupConf(bytes: Uint8Array): GroupConf {
  const table = new TableReader(bytes);
  const { start, count } = table.vector(0, 4);
  if (!(count > 0 && count <= MEMBERS_MAX))
    throw malformed(`the group has ${count} members, expected 1 to ${MEMBERS_MAX}`);
  const members = new Map<ReplicaId, Member>();
  let previousId = 0;
  for (let i = 0; i < count; i++) {
    const member = new TableReader(bytes, start + 4 * i);
    const [id, role, address] = [member.u64(0), member.u8(2, ROLE.voter), member.string(3, ADDRESS_BYTES_MAX)];
    if (!(id > previousId)) throw malformed('member ids are not in ascending order');
    if (!VALID_ROLES.includes(role) && role !== JOINING_LEARNER)
      throw malformed(`member ${id} has invalid role ${role}`);
    const directoryId = member.hex(1);
    const roleFields = role === JOINING_LEARNER ? ({ role: ROLE.learner, isJoining: true } as const) : { role };
    members.set(id, { directoryId: directoryId === NO_DIRECTORY_ID ? null : directoryId, address, ...roleFields });
    previousId = id;
  }
  const [nextId, voters] = [table.u64(1), table.u8(2)];
  if (nextId !== 0 && nextId <= previousId)
    throw malformed(`the next member id ${nextId} is not above the existing id ${previousId}`);
  if (voters < 1 || voters > VOTERS_MAX) throw malformed(`invalid voter count ${voters}`);
  const hasRole = (role: number): boolean => [...members.values()].some((member) => (member.role & role) !== 0);
  if (!hasRole(ROLE.voter)) throw malformed('the group has no voter');
  const level = { number: table.u32(3, /* defaultValue */ 1), since: table.string(4, VERSION_LENGTH_MAX) };
  if (level.number < 1) throw malformed(`invalid feature level ${level.number}`);
  return {
    members,
    nextId,
    voters,
    level,
    parent: table.u32(5),
    ...readSplitFields(table),
    ...readVerdict(table, members),
    ...parseReadLease(table.u32(14)),
    ...readBackup(table),
  };
}

function parseReadLease(ms: number): Pick<GroupConf, 'readLeaseMs'> {
  if (ms === 0) return {};
  if (ms === READ_LEASES_OFF) return { readLeaseMs: 0 };
  if (ms < READ_LEASE_MS_MIN || ms > READ_LEASE_MS_MAX) throw malformed(`invalid read lease of ${ms} ms`);
  return { readLeaseMs: ms };
}

function readBackup(table: TableReader): Pick<GroupConf, 'backup'> {
  // A UTF-16 code unit takes at most three bytes.
  const target = table.string(15, 3 * BACKUP_TARGET_LENGTH_MAX);
  if (target === '') return {};
  const backup = { target, fullEveryMs: table.u64(16), retentionMs: table.u64(17) };
  if (!isBackupSetting(backup)) throw malformed('invalid backup setting');
  return { backup };
}

function readSplitFields(table: TableReader): Pick<GroupConf, 'splitLimits' | 'origin'> {
  const [size, load] = [table.u64(6), table.u64(7)].map((limit) => (limit === NO_LIMIT ? null : limit || undefined));
  const [splitLimits, from, by] = [pickSplitLimits({ size, load }), table.u32(8), SPLIT_CAUSES[table.u8(9)]];
  if (by === undefined || !isSplitLimitOverrides(splitLimits)) throw malformed('invalid split cause or split limits');
  return {
    ...(Object.keys(splitLimits).length > 0 && { splitLimits }),
    ...(from !== 0 && { origin: { from, by, limit: table.u64(10) } }),
  };
}

function readVerdict(table: TableReader, members: GroupConf['members']): Pick<GroupConf, 'verdict'> {
  const [checkedAtMs, { start, count }, isDisputed] = [table.u64(11), table.vector(12, 8), table.bool(13)];
  if (count > MEMBERS_MAX) throw malformed(`${count} members have diverged, but the limit is ${MEMBERS_MAX}`);
  const diverged = Array.from({ length: count }, (_, i) => readU64(table.bytes, start + 8 * i));
  if (!diverged.every((id) => members.has(id))) throw malformed('a diverged replica is not a member');
  return checkedAtMs === 0 && count === 0 && !isDisputed ? {} : { verdict: { checkedAtMs, diverged, isDisputed } };
}

/** Returns whether a consistency check has found that the member's data differs from that of a quorum. */
export function isDiverged({ verdict }: Pick<GroupConf, 'verdict'>, id: ReplicaId): boolean {
  return verdict?.diverged.includes(id) === true;
}

/** Returns whether the replica was removed from the group. */
export function isRemoved({ members, nextId }: Pick<GroupConf, 'members' | 'nextId'>, id: ReplicaId): boolean {
  return id < nextId && !members.has(id);
}

/** Returns whether the configuration is joint, which means that it still lists the old (`outgoing`) voters. */
export function isJoint({ members }: GroupConf): boolean {
  return [...members.values()].some(({ role }) => (role & ROLE.outgoing) !== 0);
}
