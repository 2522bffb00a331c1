// What a replica in the user's process is opened with, be it a store or an engine.
import { safeLogger } from '../base/emit.js';
import { EraftError } from '../base/errors.js';
import { demandKnownOptions } from '../base/known-options.js';
import type { Logger } from '../base/logger.js';
import { checkLogSizes, REPLICA_LIMITS } from '../host/options.js';
import type { Newcomer, ReplicaOptions } from '../kv/replica.js';
import { checkTuning, STORAGE_DEFAULTS } from '../storage/index.js';
import { checkTls, type TlsOptions } from '../tls/options.js';
import type { Tls } from '../tls/tls.js';
import { checkExposure } from '../transport/exposure.js';
import { askToJoin } from './joining.js';

export interface NodeOptions {
  /** The data folder; made when it does not exist. One store has it open at a time, across processes and threads, unless it is `shared`. */
  readonly dir: string;
  /** Reject with ERAFT_DATA_MISSING when `dir` holds no store, instead of making a new one there. Default false. */
  readonly mustExist?: boolean | undefined;
  /** This replica, one of `peers`. Not needed by a store alone. */
  readonly id?: number | undefined;
  /** Every replica of the cluster, this one included: id to `host:port`. Absent: a store alone. */
  readonly peers?: Readonly<Record<number, string>> | undefined;
  /**
   * Join a running cluster: where clients reach it, `host:port,…`. Used as long as `dir` is empty; instead of `id` and `peers`. Needs
   * `listen`.
   */
  readonly join?: string | readonly string[] | undefined;
  /** Where to listen for the other replicas, `host:port`; default `peers[id]`. With it, others can join a store alone. */
  readonly listen?: string | undefined;
  /** Encrypts what replicas say to each other, and proves who they are; also the default of `serve`. docs/encryption.md */
  readonly tls?: TlsOptions | undefined;
  /** Listen beyond loopback although the port is not protected; also the default of `serve`. Default false. */
  readonly insecure?: boolean | undefined;
  /** Where clients reach this replica, told to others. Default: where `serve` listens. */
  readonly advertise?: string | undefined;
  /** Where this node is: `{ machine: 'm1', zone: 'a' }`. Replicas of one shard keep apart by it. */
  readonly labels?: ReplicaOptions['labels'];
  /** Tells clusters with the same ids apart; default 'eraft'. Must never change. */
  readonly clusterName?: string | undefined;
  /** Of calls that name none. Default 5,000. */
  readonly timeoutMs?: number | undefined;
  /** Access control: only users are let in by `serve`, and only administrators have others join. docs/security.md. Default false. */
  readonly auth?: boolean | undefined;
  /** With `auth`: who shows it may do everything at this node. At least 32 random characters. */
  readonly rootToken?: string | undefined;
  /** That of an administrator, for `join`. Default: `rootToken`. */
  readonly joinToken?: string | undefined;
  /** Default: silent. */
  readonly logger?: Logger | undefined;
  /** Cache, memtable, compression and sizes of the log: docs/configuration.md. */
  readonly storage?: ReplicaOptions['storage'];
  readonly limits?: ReplicaOptions['limits'];
  readonly electionTimeoutMs?: number | undefined;
  readonly heartbeatIntervalMs?: number | undefined;
}

const NAMES = {
  dir: true,
  mustExist: true,
  id: true,
  peers: true,
  join: true,
  listen: true,
  tls: true,
  insecure: true,
  advertise: true,
  labels: true,
  clusterName: true,
  timeoutMs: true,
  auth: true,
  rootToken: true,
  joinToken: true,
  logger: true,
  storage: true,
  limits: true,
  electionTimeoutMs: true,
  heartbeatIntervalMs: true,
} satisfies Record<keyof NodeOptions, true>;

const KNOWN = {
  '': Object.keys(NAMES),
  storage: Object.keys(STORAGE_DEFAULTS),
  limits: Object.keys(REPLICA_LIMITS),
};

/**
 * @param who - who takes them, and `more` of its own
 * @throws TypeError: what a typed caller cannot get wrong; EraftError ERAFT_CONFIG
 */
export function checkOptions(who: string, options: NodeOptions, more: readonly string[]): void {
  if (typeof options !== 'object' || options === null)
    throw new TypeError(`${who} needs an object with the data folder: { dir: "./data" }`);
  if (typeof options.dir !== 'string' || options.dir === '')
    throw new TypeError('dir must be the path of the data folder');
  demandKnownOptions(who, options, '', { ...KNOWN, '': [...KNOWN[''], ...more] });
  demandKnownOptions(who, options.storage, 'storage', KNOWN);
  checkTuning(options.storage ?? {});
  demandKnownOptions(who, options.limits, 'limits', KNOWN);
  if (options.join !== undefined && (options.listen === undefined || options.peers !== undefined)) {
    const why =
      options.peers === undefined ? 'listen is needed: the others have to reach this replica' : 'peers is not needed';
    throw new EraftError('ERAFT_CONFIG', `${why} when it joins a cluster`);
  }
  const listen = options.listen ?? options.peers?.[options.id ?? 0];
  if (options.tls !== undefined) checkTls(who, options.tls, listen !== undefined);
  if (listen) checkExposure(listen, 'nodes', options);
}

/** @throws EraftError ERAFT_CONFIG */
export function replicaOptionsOf(options: NodeOptions): ReplicaOptions {
  const { segmentBytes = STORAGE_DEFAULTS.segmentBytes } = options.storage ?? {};
  const { maxLogBytes = REPLICA_LIMITS.maxLogBytes } = options.limits ?? {};
  checkLogSizes(segmentBytes, maxLogBytes);
  const { timeoutMs: _, listen, advertise, join: endpoints, joinToken = options.rootToken, ...rest } = options;
  const join =
    endpoints === undefined
      ? undefined
      : (newcomer: Newcomer, tls?: Tls) => askToJoin(endpoints, newcomer, tls, joinToken);
  const logger = rest.logger && safeLogger(rest.logger);
  // An idle store alone must not keep the process running; a replica has peers to answer.
  const keepAlive = Object.keys(options.peers ?? {}).length > 0 || listen !== undefined;
  return { ...rest, join, logger, peerListen: listen, clientAddress: advertise, keepAlive };
}
