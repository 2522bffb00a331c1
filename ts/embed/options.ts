// The options of an embedded node, which Store and ReplicatedStateMachine share.

import { EraftError } from '../base/errors.js';
import { assertKnownOptions, assertSetting } from '../base/known-options.js';
import type { NodeLabels } from '../base/labels.js';
import type { Logger } from '../base/logger.js';
import { safeLogger } from '../base/user-callbacks.js';
import type { JoinRequest, KvNodeOptions } from '../kv/kv-node.js';
import { DEFAULT_NODE_LIMITS, type NodeLimits, validateLogSizes } from '../multiraft/options.js';
import { STORAGE_DEFAULTS, type StorageTuning, validateTuning } from '../storage/index.js';
import { type TlsOptions, validateTlsOptions } from '../tls/options.js';
import type { TlsContext } from '../tls/tls.js';
import { validateExposure } from '../transport/exposure.js';
import { joinCluster } from './join.js';

/**
 * Options for a node that runs in your process. With only `dir`, it is a standalone store: durable, but not replicated.
 * Add `id` and `peers` to bootstrap a cluster, or `join` and `listen` to join a running one.
 */
export interface NodeOptions {
  /**
   * The path of the data directory, which is created if it does not exist. Only one process or thread can have it open
   * at a time, unless it is opened with the `shared` option of `Store`.
   */
  readonly dir: string;
  /**
   * If true, opening rejects with `ERAFT_DATA_MISSING` when `dir` contains no store, instead of creating one. Default:
   * false.
   */
  readonly mustExist?: boolean | undefined;
  /** This node's id, which must be one of the keys of `peers`. Not needed for a standalone store or with `join`. */
  readonly id?: number | undefined;
  /**
   * The initial cluster, as a map from node id to peer address (`host:port`). It includes this node, and must be the
   * same on all nodes. Omit it for a standalone store.
   */
  readonly peers?: Readonly<Record<number, string>> | undefined;
  /**
   * Client or peer addresses of a running cluster to join, as an array or a comma-separated list of `host:port`. It is
   * used instead of `id` and `peers` while `dir` is empty, and requires `listen`.
   */
  readonly join?: string | readonly string[] | undefined;
  /**
   * The address to listen on for other nodes, as `host:port`. Setting it on a standalone store allows other nodes to
   * join it. Default: `peers[id]`.
   */
  readonly listen?: string | undefined;
  /**
   * Certificates that encrypt and authenticate the connections between nodes. `Store.serve`, which accepts network
   * clients, also uses them by default. See docs/how-to/deploy/certificates.md.
   */
  readonly tls?: TlsOptions | undefined;
  /**
   * Allows listening on a non-loopback address without the protection of TLS and access control; see
   * docs/how-to/deploy/users.md. `Store.serve` inherits this setting unless it is given its own. Default: false.
   */
  readonly insecure?: boolean | undefined;
  /**
   * The address at which clients can reach this node, as `host:port`. Other nodes pass it on to their clients. Default:
   * the address on which `Store.serve` listens.
   */
  readonly advertise?: string | undefined;
  /**
   * The node's location, such as `{ machine: 'm1', zone: 'a' }`. A shard's replicas are placed on different machines
   * and in different zones where possible.
   */
  readonly labels?: NodeLabels | undefined;
  /** Distinguishes clusters that use the same node ids. It cannot be changed later. Default: `'eraft'`. */
  readonly clusterName?: string | undefined;
  /** The time in milliseconds for which a call without its own `timeoutMs` may make no progress. Default: 5,000. */
  readonly timeoutMs?: number | undefined;
  /**
   * Enables access control: clients of `serve` must authenticate, and joining the cluster requires an administrator's
   * token. See docs/how-to/deploy/users.md. Default: false.
   */
  readonly auth?: boolean | undefined;
  /** With `auth`, a token that grants all rights on this node. Use at least 32 random characters. */
  readonly rootToken?: string | undefined;
  /**
   * With `auth`, how long the node serves users with a user table that no quorum has confirmed, in milliseconds. After
   * that, and after a restart, they get only stale reads. At least 5,000. Default: no limit.
   */
  readonly usersMaxAgeMs?: number | undefined;
  /** The administrator's token that `join` presents. Default: `rootToken`. */
  readonly joinToken?: string | undefined;
  /**
   * Receives the node's log: an object with `debug`, `info`, `warn` and `error` methods, such as a pino logger.
   * Default: no logging.
   */
  readonly logger?: Logger | undefined;
  /** Storage tuning: cache and memtable sizes, compression and WAL sizes. See docs/reference/configuration.md. */
  readonly storage?: Partial<StorageTuning> | undefined;
  /** Limits on the node's log and queues. See docs/reference/configuration.md. */
  readonly limits?: Partial<NodeLimits> | undefined;
  /**
   * The minimum time in milliseconds without contact with a leader before an election starts. It must be at least five
   * times `heartbeatIntervalMs`. Default: 1,000.
   */
  readonly electionTimeoutMs?: number | undefined;
  /** The interval between a leader's heartbeats in milliseconds, at least 2. Default: 100. */
  readonly heartbeatIntervalMs?: number | undefined;
}

const OPTION_NAMES = {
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
  usersMaxAgeMs: true,
  joinToken: true,
  logger: true,
  storage: true,
  limits: true,
  electionTimeoutMs: true,
  heartbeatIntervalMs: true,
} satisfies Record<keyof NodeOptions, true>;

/** The valid option names by section. The section `''` is the top level. */
const KNOWN_OPTIONS = {
  '': Object.keys(OPTION_NAMES),
  storage: Object.keys(STORAGE_DEFAULTS),
  limits: Object.keys(DEFAULT_NODE_LIMITS),
};

/**
 * @param apiName - The public function that received the options, for error messages.
 * @param extraOptionNames - Options that this function accepts in addition to NodeOptions.
 * @throws TypeError for mistakes that the types would catch; EraftError ERAFT_CONFIG for invalid values.
 */
export function validateNodeOptions(apiName: string, options: NodeOptions, extraOptionNames: readonly string[]): void {
  if (typeof options !== 'object' || options === null)
    throw new TypeError(`${apiName} requires an options object with the data directory, such as { dir: "./data" }`);
  if (typeof options.dir !== 'string' || options.dir === '')
    throw new TypeError('dir must be the path of the data directory');
  const names = [...KNOWN_OPTIONS[''], ...extraOptionNames];
  assertOwnOptions(apiName, options, names);
  // The third argument is the section of `KNOWN_OPTIONS` to check against.
  assertKnownOptions(apiName, options, '', { ...KNOWN_OPTIONS, '': names });
  assertKnownOptions(apiName, options.storage, 'storage', KNOWN_OPTIONS);
  validateTuning(options.storage ?? {});
  assertKnownOptions(apiName, options.limits, 'limits', KNOWN_OPTIONS);
  if (options.join !== undefined && (options.listen === undefined || options.peers !== undefined)) {
    const problem =
      options.peers === undefined
        ? 'listen must be set to an address that other nodes can reach'
        : 'peers must not be set';
    throw new EraftError('ERAFT_CONFIG', `${problem} when joining a cluster`);
  }
  const listen = options.listen ?? options.peers?.[options.id ?? 0];
  if (options.tls !== undefined) validateTlsOptions(apiName, options.tls, /* hasPeers */ listen !== undefined);
  // `'nodes'` says who connects to the address. Rejects a non-loopback address that is not protected, unless `insecure`
  // is set.
  if (listen) validateExposure(listen, 'nodes', options);
}

/** The node receives a copy of the options. It would run unprotected if copying dropped `tls` or `auth`. */
function assertOwnOptions(apiName: string, options: NodeOptions, names: readonly string[]): void {
  const copiedNames = Object.keys(options);
  for (const name of names) {
    assertSetting(
      copiedNames.includes(name) || Reflect.get(options, name) === undefined,
      `the option '${name}' for ${apiName} is inherited or not enumerable. Pass the options as a plain object`,
    );
  }
}

/** Returns whether the node listens for peers. A node that joins a cluster has `listen`. */
export function isClustered({ peers, listen }: NodeOptions): boolean {
  return Object.keys(peers ?? {}).length > 0 || listen !== undefined;
}

/** Converts the public options to those of KvNode. @throws EraftError ERAFT_CONFIG if the log sizes conflict. */
export function toKvNodeOptions(options: NodeOptions): KvNodeOptions {
  const { segmentBytes = STORAGE_DEFAULTS.segmentBytes } = options.storage ?? {};
  const { maxLogBytes = DEFAULT_NODE_LIMITS.maxLogBytes } = options.limits ?? {};
  validateLogSizes(segmentBytes, maxLogBytes);
  // `timeoutMs` is dropped, because it configures the caller's client and not the node.
  const { timeoutMs: _, listen, advertise, join: endpoints, joinToken = options.rootToken, ...otherOptions } = options;
  const join =
    endpoints === undefined
      ? undefined
      : (joinRequest: JoinRequest, tls?: TlsContext) => joinCluster(endpoints, joinRequest, tls, joinToken);
  // `safeLogger` keeps exceptions of the user's logger out of the node's code, and rethrows them later.
  const logger = otherOptions.logger && safeLogger(otherOptions.logger);
  // An idle standalone store lets the process exit. A node that listens for peers keeps it alive.
  const keepAlive = isClustered(options);
  return { ...otherOptions, join, logger, peerListen: listen, clientAddress: advertise, keepAlive };
}
