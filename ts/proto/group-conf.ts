// Codec for a Raft group's configuration, which is the payload of a configuration entry (ConfState in proto/conf.fbs).

import { Builder } from 'flatbuffers';
import { fromLatin1, toLatin1 } from '../base/bytes.js';
import { errorMessage } from '../base/errors.js';
import type { FeatureLevel } from '../base/feature-level.js';
import { BUILD } from '../base/version.js';
import type { ConfState, ReplicaId } from '../raft/messages.js';
import type { Verdict } from './consistency.js';
import { BACKUP_TARGET_LENGTH_MAX, type BackupSetting, isBackupSetting } from './continuous-backup.js';
import { TASK_TEXT_LENGTH_MAX } from './control-messages.js';
import { type CostBudgets, isCostBudgetOverrides, pickCostBudgets } from './cost-budgets.js';
import { Backup as BackupTable } from './generated/conf/backup.js';
import { ConfState as ConfTable } from './generated/conf/conf-state.js';
import { Decommission as DecommissionTable } from './generated/conf/decommission.js';
import { Member as MemberTable } from './generated/conf/member.js';
import { Origin as OriginTable } from './generated/conf/origin.js';
import { Rebuild as RebuildTable } from './generated/conf/rebuild.js';
import {
  BACKUP,
  CONF_STATE,
  DECOMMISSION,
  MEMBER,
  ORIGIN,
  REBUILD,
  SPLIT_LIMIT,
  VERDICT,
} from './generated/conf/slots.js';
import { SplitLimit as SplitLimitTable } from './generated/conf/split-limit.js';
import { Verdict as VerdictTable } from './generated/conf/verdict.js';
import { MEMBERS_MAX, UTF8_BYTES_PER_UNIT_MAX } from './limits.js';
import { optionalOffset, optionalString, optionalU64 } from './optional-fields.js';
import { isReadLeaseSetting } from './read-lease-setting.js';
import {
  isOrigin,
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

/** An operator's request to remove a node. The cluster stores it until the removal is complete or cancelled. */
export interface Decommission {
  /** The node that takes its place, if the operator has named one. */
  readonly replacement?: number | undefined;
  /** Whether the removal may reduce fault tolerance. */
  readonly isForced: boolean;
}

/** An operator's request to rebuild a replica. The group stores it until the rebuild has succeeded. */
export interface StoredRebuild {
  /** The node whose data the operator trusts. */
  readonly from: number | undefined;
  /** The file with the replica's old data, so that a further attempt does not write another one. */
  readonly archive: string | undefined;
}

/** One member of a group. */
export interface Member {
  /** The id of the node's data directory, as 16 hex digits. Null if none has been recorded yet. */
  readonly directoryId: string | null;
  readonly role: number;
  /** The node's peer address, as host:port. Without it, each peer uses the address from its own options. */
  readonly address?: string | undefined;
  /** Present from a node's join until a leader has seen it caught up (meta group only). */
  readonly isJoining?: true;
  /** Present while the node is decommissioning (meta group only). */
  readonly decommission?: Decommission | undefined;
  readonly rebuild?: StoredRebuild | undefined;
}

/** A group's members and replicated settings. */
export interface GroupConf {
  readonly members: ReadonlyMap<ReplicaId, Member>;
  /**
   * Ids are assigned in ascending order, so this is above all past and present members' ids. Absent if membership
   * has never changed.
   */
  readonly nextId?: number | undefined;
  /** The target number of voters. A group with fewer members has fewer voters. */
  readonly voters: number;
  /** The active feature level, which never decreases. */
  readonly level: FeatureLevel;
  /** True in the first configuration of a group that a split created, which has the members of `origin.from`. */
  readonly isInherited?: true | undefined;
  /**
   * The size and load above which shards split, if an operator has set them (meta group only). They are not stored with
   * the other cluster metadata, because until the first split the meta group's keys belong to the clients.
   */
  readonly splitLimits?: Partial<SplitLimits> | undefined;
  /** The cost budgets that an operator has set (meta group only). */
  readonly costBudgets?: Partial<CostBudgets> | undefined;
  /** The split that created this group. Absent for the meta group. */
  readonly origin?: ShardOrigin | undefined;
  /**
   * The key of the operator's split that created the first shard, with one character per byte. Until then, there were
   * no system keys to store that request in. It is never cleared, because shards do not merge.
   */
  readonly firstSplitKey?: string | undefined;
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

const ADDRESS_BYTES_MAX = 256;
export const VOTERS_MAX = 31;
const VOTERS_DEFAULT = 3;
const VERSION_LENGTH_MAX = 64;

/**
 * Returns the configuration of a new cluster. By default it has the lowest feature level that this build supports,
 * because some initial nodes may run an older version.
 */
export function initialConf(ids: readonly ReplicaId[], level: FeatureLevel = BUILD.levels[0]): GroupConf {
  const member: Member = { directoryId: null, role: ROLE.voter };
  const members = new Map(ids.map((id) => [id, member]));
  return { members, voters: Math.max(VOTERS_DEFAULT, ids.length), level };
}

/** Returns the group that was split, if this is the first configuration of the new group. */
export function inheritedFrom({ isInherited, origin }: GroupConf): number | undefined {
  return isInherited && origin?.from;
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
  const builder = new Builder(256);
  const sorted = [...conf.members].sort(([idA], [idB]) => idA - idB);
  const members = ConfTable.createMembersVector(
    builder,
    sorted.map(([id, member]) => createMember(builder, id, member)),
  );
  const since = builder.createString(conf.level.since);
  const createLimit = (max: number | null): number => SplitLimitTable.createSplitLimit(builder, optionalU64(max));
  const splitSize = optionalOffset(conf.splitLimits?.size, createLimit);
  const splitLoad = optionalOffset(conf.splitLimits?.load, createLimit);
  const origin = optionalOffset(conf.origin, ({ from, by, limit }) =>
    OriginTable.createOrigin(builder, from, SPLIT_CAUSES.indexOf(by), optionalU64(limit)),
  );
  const verdict = optionalOffset(conf.verdict, ({ checkedAtMs, diverged, isDisputed, disputants }) => {
    const createIds = (ids: readonly number[]): number =>
      VerdictTable.createDivergedVector(builder, ids.filter((id) => conf.members.has(id)).map(BigInt));
    const [divergedIds, disputantIds] = [createIds(diverged), optionalOffset(disputants, createIds)];
    return VerdictTable.createVerdict(builder, optionalU64(checkedAtMs), divergedIds, isDisputed, disputantIds);
  });
  const backup = optionalOffset(conf.backup, ({ target, fullEveryMs, retentionMs }) =>
    BackupTable.createBackup(builder, builder.createString(target), BigInt(fullEveryMs), BigInt(retentionMs)),
  );
  const firstSplitKey = optionalOffset(conf.firstSplitKey, (key) => builder.createByteVector(fromLatin1(key)));
  ConfTable.startConfState(builder);
  ConfTable.addMembers(builder, members);
  if (conf.nextId !== undefined) ConfTable.addNextId(builder, BigInt(conf.nextId));
  ConfTable.addVoters(builder, conf.voters);
  ConfTable.addLevel(builder, conf.level.number);
  ConfTable.addLevelSince(builder, since);
  ConfTable.addIsInherited(builder, conf.isInherited ?? false);
  ConfTable.addSplitSize(builder, splitSize);
  ConfTable.addSplitLoad(builder, splitLoad);
  ConfTable.addOrigin(builder, origin);
  ConfTable.addVerdict(builder, verdict);
  if (conf.readLeaseMs !== undefined) ConfTable.addReadLeaseMs(builder, conf.readLeaseMs);
  ConfTable.addBackup(builder, backup);
  const { unrestricted, restricted } = conf.costBudgets ?? {};
  if (unrestricted !== undefined) ConfTable.addCostBudget(builder, BigInt(unrestricted));
  if (restricted !== undefined) ConfTable.addRestrictedCostBudget(builder, BigInt(restricted));
  ConfTable.addFirstSplitKey(builder, firstSplitKey);
  builder.finish(ConfTable.endConfState(builder));
  return builder.asUint8Array().slice();
}

function createMember(builder: Builder, id: ReplicaId, member: Member): number {
  const { directoryId, role } = member;
  const address = optionalString(builder, member.address);
  const decommission = optionalOffset(member.decommission, ({ replacement = null, isForced }) =>
    DecommissionTable.createDecommission(builder, replacement, isForced),
  );
  const rebuild = optionalOffset(member.rebuild, ({ from = null, archive }) =>
    RebuildTable.createRebuild(builder, from, optionalString(builder, archive)),
  );
  const encodedDirectoryId = optionalU64(directoryId);
  MemberTable.startMember(builder);
  MemberTable.addId(builder, BigInt(id));
  if (encodedDirectoryId !== null) MemberTable.addDirectoryId(builder, encodedDirectoryId);
  MemberTable.addRole(builder, role);
  MemberTable.addAddress(builder, address);
  MemberTable.addIsJoining(builder, member.isJoining === true && role === ROLE.learner); // a promotion ends the join
  MemberTable.addDecommission(builder, decommission);
  MemberTable.addRebuild(builder, rebuild);
  return MemberTable.endMember(builder);
}

/**
 * @throws ERAFT_BAD_REQUEST if member ids are unsorted, duplicated or zero, a role is invalid, or there is no voter.
 */
export function decodeGroupConf(bytes: Uint8Array): GroupConf {
  try {
    return parseGroupConf(bytes);
  } catch (error) {
    throw malformed(`cannot decode the group configuration: ${errorMessage(error)}`);
  }
}

function parseGroupConf(bytes: Uint8Array): GroupConf {
  const table = new TableReader(bytes);
  const members = readMembers(table);
  const nextId = table.optional('u64', CONF_STATE.nextId);
  const voters = table.u8(CONF_STATE.voters);
  const readLeaseMs = table.optional('u32', CONF_STATE.readLeaseMs);
  if (nextId !== undefined && nextId <= Math.max(...members.keys()))
    throw malformed(`the next member id ${nextId} is not above the existing ids`);
  if (voters < 1 || voters > VOTERS_MAX) throw malformed(`invalid voter count ${voters}`);
  const level = {
    number: table.u32(CONF_STATE.level, /* defaultValue */ 1),
    since: table.string(CONF_STATE.levelSince, VERSION_LENGTH_MAX),
  };
  if (level.number < 1) throw malformed(`invalid feature level ${level.number}`);
  if (readLeaseMs !== undefined && !isReadLeaseSetting(readLeaseMs))
    throw malformed(`invalid read lease of ${readLeaseMs} ms`);
  const isInherited = table.bool(CONF_STATE.isInherited);
  const origin = table.table(CONF_STATE.origin);
  const verdict = table.table(CONF_STATE.verdict);
  const backup = table.table(CONF_STATE.backup);
  if (isInherited && origin === undefined) throw malformed('an inherited configuration has no origin');
  return {
    members,
    voters,
    level,
    ...(nextId !== undefined && { nextId }),
    ...(isInherited && { isInherited }),
    ...((table.has(CONF_STATE.splitSize) || table.has(CONF_STATE.splitLoad)) && {
      splitLimits: readSplitLimits(table),
    }),
    ...((table.has(CONF_STATE.costBudget) || table.has(CONF_STATE.restrictedCostBudget)) && {
      costBudgets: readCostBudgets(table),
    }),
    ...(origin && { origin: readOrigin(origin) }),
    ...(verdict && { verdict: readVerdict(verdict, members) }),
    ...(readLeaseMs !== undefined && { readLeaseMs }),
    ...(backup && { backup: readBackup(backup) }),
    ...(table.has(CONF_STATE.firstSplitKey) && { firstSplitKey: toLatin1(table.byteVector(CONF_STATE.firstSplitKey)) }),
  };
}

function readMembers(table: TableReader): GroupConf['members'] {
  const { start, count } = table.vector(CONF_STATE.members, 4);
  if (count > MEMBERS_MAX) throw malformed(`the group has ${count} members, but the limit is ${MEMBERS_MAX}`);
  const members = new Map<ReplicaId, Member>();
  let previousId = 0;
  for (let i = 0; i < count; i++) {
    const member = new TableReader(table.bytes, start + 4 * i);
    const id = member.u64(MEMBER.id);
    const role = member.u8(MEMBER.role, ROLE.voter);
    const isJoining = member.bool(MEMBER.isJoining);
    if (!(id > previousId)) throw malformed('member ids are not in ascending order');
    if (!VALID_ROLES.includes(role) || (isJoining && role !== ROLE.learner))
      throw malformed(`member ${id} has invalid role ${role}`);
    const directoryId = member.optional('hex', MEMBER.directoryId) ?? null;
    const address = member.optionalString(MEMBER.address, ADDRESS_BYTES_MAX);
    const decommission = member.table(MEMBER.decommission);
    const rebuild = member.table(MEMBER.rebuild);
    members.set(id, {
      directoryId,
      role,
      ...(address !== undefined && { address }),
      ...(isJoining && { isJoining }),
      ...(decommission && { decommission: readDecommission(decommission) }),
      ...(rebuild && { rebuild: readRebuild(rebuild) }),
    });
    previousId = id;
  }
  if (![...members.values()].some(({ role }) => (role & ROLE.voter) !== 0)) throw malformed('the group has no voter');
  return members;
}

function readDecommission(table: TableReader): Decommission {
  return { replacement: table.optional('u32', DECOMMISSION.replacement), isForced: table.bool(DECOMMISSION.isForced) };
}

function readRebuild(table: TableReader): StoredRebuild {
  return {
    from: table.optional('u32', REBUILD.from),
    archive: table.optionalString(REBUILD.archive, UTF8_BYTES_PER_UNIT_MAX * TASK_TEXT_LENGTH_MAX),
  };
}

function readSplitLimits(table: TableReader): Partial<SplitLimits> {
  const [size, load] = [table.table(CONF_STATE.splitSize), table.table(CONF_STATE.splitLoad)].map(
    (limit) => limit && (limit.optional('u64', SPLIT_LIMIT.max) ?? null),
  );
  if (!isSplitLimitOverrides({ size, load })) throw malformed('invalid split limits');
  return pickSplitLimits({ size, load });
}

function readCostBudgets(table: TableReader): Partial<CostBudgets> {
  const budgets = {
    unrestricted: table.optional('u64', CONF_STATE.costBudget),
    restricted: table.optional('u64', CONF_STATE.restrictedCostBudget),
  };
  if (!isCostBudgetOverrides(budgets)) throw malformed('invalid cost budgets');
  return pickCostBudgets(budgets);
}

function readOrigin(table: TableReader): ShardOrigin {
  const origin = {
    from: table.u32(ORIGIN.from),
    by: SPLIT_CAUSES[table.u8(ORIGIN.cause)],
    ...(table.has(ORIGIN.limit) && { limit: table.u64(ORIGIN.limit) }),
  };
  if (!isOrigin(origin)) throw malformed('invalid split origin');
  return origin as ShardOrigin;
}

function readVerdict(table: TableReader, members: GroupConf['members']): Verdict {
  const readIds = (slot: number): ReplicaId[] => {
    const { start, count } = table.vector(slot, 8);
    if (count > MEMBERS_MAX) throw malformed(`a verdict names ${count} members, but the limit is ${MEMBERS_MAX}`);
    const ids = Array.from({ length: count }, (_, i) => readU64(table.bytes, start + 8 * i));
    if (!ids.every((id) => members.has(id))) throw malformed('a verdict names a replica that is not a member');
    return ids;
  };
  return {
    checkedAtMs: table.optional('u64', VERDICT.checkedAtMs),
    diverged: readIds(VERDICT.diverged),
    isDisputed: table.bool(VERDICT.isDisputed),
    ...(table.has(VERDICT.disputants) && { disputants: readIds(VERDICT.disputants) }),
  };
}

function readBackup(table: TableReader): BackupSetting {
  const target = table.string(BACKUP.target, UTF8_BYTES_PER_UNIT_MAX * BACKUP_TARGET_LENGTH_MAX);
  const backup = { target, fullEveryMs: table.u64(BACKUP.fullEveryMs), retentionMs: table.u64(BACKUP.retentionMs) };
  if (!isBackupSetting(backup)) throw malformed('invalid backup setting');
  return backup;
}

/** Returns whether a consistency check has found that the member's data differs from that of a quorum. */
export function isDiverged({ verdict }: Pick<GroupConf, 'verdict'>, id: ReplicaId): boolean {
  return verdict?.diverged.includes(id) === true;
}

export function isDecommissioning({ members }: GroupConf, id: ReplicaId): boolean {
  return members.get(id)?.decommission !== undefined;
}

/** Returns whether the replica was removed from the group. */
export function isRemoved({ members, nextId }: Pick<GroupConf, 'members' | 'nextId'>, id: ReplicaId): boolean {
  return nextId !== undefined && id < nextId && !members.has(id);
}

/** Returns whether the configuration is joint, which means that it still lists the old (`outgoing`) voters. */
export function isJoint({ members }: GroupConf): boolean {
  return [...members.values()].some(({ role }) => (role & ROLE.outgoing) !== 0);
}

/** The settings of the whole cluster, which a new member must receive. */
export type ClusterSettings = Pick<
  GroupConf,
  'voters' | 'level' | 'splitLimits' | 'costBudgets' | 'readLeaseMs' | 'backup'
>;

export function settingsOf({ voters, level, splitLimits, costBudgets, readLeaseMs, backup }: ClusterSettings) {
  return { voters, level, splitLimits, costBudgets, readLeaseMs, backup };
}
