// Opens a node's data directory, joins a running cluster if that is requested, and checks that the node can run with
// the directory's contents.
import type { Random } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import { type Build, type BuildInfo, checkBuildSupportsLevel, toBuildInfo } from '../base/feature-level.js';
import { randomId } from '../multiraft/membership/admission.js';
import { confStateOf, decodeGroupConf, type GroupConf } from '../proto/group-conf.js';
import type { JoinRequest } from '../proto/members.js';
import type { GroupRecovery, Storage, StorageOptions } from '../storage/index.js';
import type { NodeId } from '../transport/address.js';
import { CLUSTER_KIND_NAMES, clusterKindOf } from './bootstrap-id.js';

/** The cluster's response to a join request. */
export interface JoinResult {
  readonly id: NodeId;
  readonly bootstrapId: string;
  /** The cluster's membership configuration. */
  readonly conf: GroupConf;
  /** The index of the log entry that adds the node. */
  readonly index: number;
}

/** Describes a data directory, and how its node becomes a member of a cluster. */
export interface DataDirOptions {
  readonly id: NodeId;
  readonly bootstrapId: string;
  /** If true, an empty directory is an error instead of being initialized. */
  readonly mustExist: boolean | undefined;
  /** Sends a join request to a running cluster. Undefined if the node belongs to the initial cluster. */
  readonly join: ((request: JoinRequest) => Promise<JoinResult>) | undefined;
  /** The node's peer address. Empty if none is configured. */
  readonly address: string;
  /** The number of other nodes in the configured peer list. */
  readonly peerCount: number;
  readonly random: Random;
  /** This program's version, and the feature levels that it supports. */
  readonly build: Build;
  /** Opens the storage engine. Fails with ERAFT_DATA_MISMATCH if the directory has a different identity. */
  readonly open: (
    identity: Pick<StorageOptions, 'nodeId' | 'bootstrapId' | 'directoryId' | 'mustExist'>,
  ) => Promise<Storage>;
}

interface OpenedDataDir {
  readonly storage: Storage;
  /** The response to the join request. Undefined if the node joined earlier, or belongs to the initial cluster. */
  readonly joined: JoinResult | undefined;
}

/**
 * Opens a data directory. If `join` is set and the directory does not belong to a cluster yet, the node joins first.
 *
 * @throws EraftError (rejects) ERAFT_VERSION if this build does not support the feature level of the directory or the
 *   cluster. Errors from `open` and `join` are passed on.
 */
export async function openDataDir(options: DataDirOptions): Promise<OpenedDataDir> {
  const opened = await openOrJoin(options).catch((error: unknown) => {
    throw options.address === '' ? withStandaloneAdvice(error) : error;
  });
  const error = validateDataDir(opened.storage, options);
  if (error === null) return opened;
  await opened.storage.close();
  throw error;
}

function validateDataDir(storage: Storage, options: DataDirOptions): EraftError | null {
  const { build } = options;
  const groups = storage.recoveredGroups(); // read only once, because this is slow with many groups
  const versionProblem = featureLevelProblem(groups, toBuildInfo(build));
  if (versionProblem !== undefined) return new EraftError('ERAFT_VERSION', versionProblem);
  const { nodeId } = storage.identity;
  // The first group is the meta group. `conf` is its last saved configuration, and `confRecords` are the later ones in
  // its log.
  const [metaGroup] = groups;
  const encodedConf = metaGroup?.confRecords.at(-1)?.conf ?? metaGroup?.conf;
  const conf = encodedConf === undefined ? null : decodeGroupConf(encodedConf);
  return checkPeerAddress(nodeId, conf, options) ?? checkRebuildable(storage, conf, options);
}

function otherVotersOf(conf: GroupConf, nodeId: NodeId): NodeId[] {
  return confStateOf(conf).voters.filter((id) => id !== nodeId);
}

/** Returns an error if other voters must reach this node, but it has no peer address. */
function checkPeerAddress(nodeId: NodeId, conf: GroupConf | null, options: DataDirOptions): EraftError | null {
  if (conf === null || options.peerCount > 0 || options.address !== '') return null;
  const otherVoters = otherVotersOf(conf, nodeId);
  if (otherVoters.length === 0) return null;
  const ownAddress = conf.members.get(nodeId)?.address || 'host:port';
  const reason = `it belongs to a cluster with nodes ${otherVoters.join(', ')}, which must be able to reach this node`;
  return new EraftError(
    'ERAFT_CONFIG',
    `cannot open the data directory: ${reason}. Add --peer-listen ${ownAddress} (option: peerListen)`,
  );
}

/** Returns an error if the store is damaged, and no peer could rebuild it. */
function checkRebuildable(storage: Storage, conf: GroupConf | null, options: DataDirOptions): EraftError | null {
  // Without a stored configuration, the options tell whether the node is alone.
  const isAlone =
    conf === null
      ? options.join === undefined && options.peerCount === 0
      : conf.members.size === 1 && otherVotersOf(conf, storage.identity.nodeId).length === 0;
  const { reason, missing } = storage.damage.record();
  if (missing.length === 0 || !isAlone) return null;
  return new EraftError('ERAFT_DATA_DAMAGED', reason ?? 'the damaged store was not rebuilt. Restore a backup');
}

/** The storage engine advises a replacement, which needs other nodes. A node without a peer address rarely has any. */
function withStandaloneAdvice(error: unknown): unknown {
  if (!EraftError.is(error) || error.code !== 'ERAFT_LOG_LOST') return error;
  const advice =
    'keep this data directory. Restore a backup into another one, or continue with the data that remains here (eraft recover --force). ' +
    'But if other nodes have joined this one, replace it instead (docs/how-to/operate/replace-node.md)';
  return new EraftError(error.code, { ...error.explanation, advice });
}

/**
 * Returns why this build cannot run at the directory's feature level, or undefined if it can. The directory's
 * level is the highest one in any group's configuration. Uncommitted configurations count too, because this node may
 * have acknowledged them.
 */
function featureLevelProblem(groups: readonly GroupRecovery[], build: BuildInfo): string | undefined {
  const confs = groups.flatMap(({ conf, confRecords }) => {
    const recorded = confRecords.map((record) => record.conf);
    return conf === undefined ? recorded : [conf, ...recorded];
  });
  const [highest] = confs.map((conf) => decodeGroupConf(conf).level).sort((a, b) => b.number - a.number);
  return highest === undefined ? undefined : checkBuildSupportsLevel(highest, build);
}

async function openOrJoin({ join, ...options }: DataDirOptions): Promise<OpenedDataDir> {
  const { id, bootstrapId, mustExist, address, random, build, open } = options;
  if (join === undefined) {
    const opening = open({ nodeId: id, bootstrapId, mustExist });
    return {
      storage: await opening.catch((error: unknown) => openWithStoredIdentity(options, error)),
      joined: undefined,
    };
  }
  let storage: Storage;
  try {
    storage = await openExisting(options);
  } catch (error) {
    if (mustExist === true || !EraftError.is(error) || error.code !== 'ERAFT_DATA_MISSING') throw error;
    const directoryId = randomId(random);
    const joined = await join({ directoryId, address, ...toBuildInfo(build) });
    return { storage: await open({ nodeId: joined.id, bootstrapId: joined.bootstrapId, directoryId }), joined };
  }
  try {
    return { storage, joined: await resumeJoin(storage, join, { address, ...toBuildInfo(build) }) };
  } catch (error) {
    await storage.close();
    throw error;
  }
}

/**
 * Opens a directory whose stored node id or bootstrap id differs from the options. The bootstrap id covers the
 * configured node ids, so it changes when an operator updates the peer list. That is allowed after a membership change,
 * and the stored identity is then used.
 *
 * @param mismatch - The error from opening with the configured identity. It is rethrown if this case does not apply.
 */
async function openWithStoredIdentity(options: Omit<DataDirOptions, 'join'>, mismatch: unknown): Promise<Storage> {
  if (!EraftError.is(mismatch) || mismatch.code !== 'ERAFT_DATA_MISMATCH') throw mismatch;
  const { id, peerCount } = options;
  const storage = await openExisting(options);
  const { nodeId } = storage.identity;
  // Without peers, the id may be left at its default of 1.
  const idMatches = id === nodeId || (id === 1 && peerCount === 0);
  if (idMatches && storage.recoveredGroups().some(({ conf }) => hasMembershipChanged(conf))) return storage;
  await storage.close();
  throw mismatch;
}

/**
 * Opens an existing directory with whatever node id and cluster it holds. Only the cluster kind (key-value store or
 * custom state machine), which is encoded in the bootstrap id, must match.
 */
async function openExisting({ open, bootstrapId }: Omit<DataDirOptions, 'join'>): Promise<Storage> {
  const storage = await open({ mustExist: true });
  const actualKind = clusterKindOf(storage.identity.bootstrapId);
  const expectedKind = clusterKindOf(bootstrapId);
  if (actualKind === expectedKind) return storage;
  await storage.close();
  const reason = `it belongs to ${CLUSTER_KIND_NAMES[actualKind]}, not to ${CLUSTER_KIND_NAMES[expectedKind]}`;
  throw new EraftError('ERAFT_DATA_MISMATCH', `cannot open the data directory: ${reason}. Use another directory`);
}

function hasMembershipChanged(conf: Uint8Array | undefined): boolean {
  // `nextId`, the next node id to assign, is absent until the first membership change. A join is such a change.
  return conf !== undefined && decodeGroupConf(conf).nextId !== undefined;
}

/**
 * Repeats the join request if the node stopped before it had persisted the response, which the cluster then sends
 * again. Returns undefined if the node has already completed its join.
 */
async function resumeJoin(
  storage: Storage,
  join: NonNullable<DataDirOptions['join']>,
  request: Omit<JoinRequest, 'directoryId'>,
): Promise<JoinResult | undefined> {
  const { directoryId, nodeId } = storage.identity;
  const confs = storage.recoveredGroups().flatMap(({ conf }) => conf ?? []);
  // A join is a membership change, so a stored configuration that shows one means that the join completed. Any other
  // stored configuration means that the node never joined. An interrupted join has stored none.
  if (confs.some(hasMembershipChanged)) return undefined;
  if (confs.length > 0) {
    const reason = 'the data directory holds a store that has never joined a cluster';
    throw new EraftError(
      'ERAFT_DATA_MISMATCH',
      `${reason}. To join, use an empty directory. To keep using this store, omit --join`,
    );
  }
  const joined = await join({ directoryId, ...request, isRetry: true }).catch((error: unknown) => {
    // An identity mismatch means that the cluster does not accept this directory. That is reported below.
    if (!EraftError.is(error) || error.code !== 'ERAFT_IDENTITY_MISMATCH') throw error;
  });
  if (joined?.id === nodeId) return joined;
  const reason = `the data directory belongs to node ${nodeId}, which is not a member of the cluster`;
  throw new EraftError('ERAFT_DATA_MISMATCH', `${reason}. Delete the directory, and start again with --join`);
}
