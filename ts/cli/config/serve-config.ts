// Converts the loaded settings into the validated configuration of a node and its server.
import type { Labels } from '../../base/labels.js';
import { ROOT_TOKEN_LENGTH_MIN } from '../../base/token.js';
import {
  DEFAULT_NODE_LIMITS,
  DEFAULT_RAFT_TIMEOUTS,
  type NodeLimits,
  validateLogSizes,
  validateNodeOptions,
} from '../../multiraft/options.js';
import type { BackendChoice } from '../../server/backends/open-backend.js';
import { DEFAULT_SERVER_LIMITS, type ServerLimits, validateServerLimits } from '../../server/limits.js';
import type { ServerOptions } from '../../server/server.js';
import { STORAGE_DEFAULTS, type StorageTuning, validateTuning } from '../../storage/options.js';
import { type TlsOptions, validateTlsOptions } from '../../tls/options.js';
import { type HostPort, isWildcard, parseHostPort } from '../../transport/address.js';
import { validateExposure } from '../../transport/exposure.js';
import { UsageError } from '../exit.js';
import { resolveSecret } from '../secrets.js';
import type { Settings } from './load.js';
import type { OptionValue, Peers } from './option-types.js';
import { flagName } from './options.js';

export interface ServeConfig {
  readonly id: number;
  readonly dataDir: string;
  readonly mustExist: boolean;
  readonly peers: Peers;
  /** The addresses of a running cluster that this node asks to join, separated by commas. */
  readonly join: string | undefined;
  readonly auth: boolean;
  readonly rootToken: string | undefined;
  readonly usersMaxAgeMs: number | undefined;
  readonly joinToken: string | undefined;
  readonly clusterName: string;
  readonly listen: HostPort;
  readonly peerListen: string | undefined;
  readonly tls: TlsOptions | undefined;
  readonly advertise: string | undefined;
  readonly redis: ServerOptions['redis'];
  readonly labels: Labels | undefined;
  readonly electionTimeoutMs: number;
  readonly heartbeatIntervalMs: number;
  readonly readLeaseMs: number | undefined;
  readonly logLevel: string;
  readonly logFormat: string;
  readonly logRepeatsMax: number;
  readonly storage: StorageTuning;
  /** How long threads busy-poll before they sleep. If undefined, the default depends on the CPUs that are available. */
  readonly pollMicros: number | undefined;
  readonly limits: NodeLimits;
  /** The library that serves HTTP and WebSocket. */
  readonly server: BackendChoice;
  readonly serverLimits: ServerLimits;
}

/** @throws UsageError or EraftError ERAFT_CONFIG if settings contradict each other. */
export function buildServeConfig(settings: Settings): ServeConfig {
  const settingValue = (name: string): OptionValue | undefined => settings.get(name)?.value;
  const id = Number(settingValue('id'));
  const peers = (settingValue('peers') ?? {}) as Peers;
  const [redisListen, redisAdvertise, masterName] = ['redisListen', 'redisAdvertise', 'redisMasterName'].map((name) =>
    settingValue(name)?.toString(),
  );
  const readSecret = (name: string, lengthMin?: number): string | undefined =>
    resolveSecret(flagName(name), settingValue(name)?.toString(), settingValue(`${name}File`)?.toString(), lengthMin);
  const rootToken = readSecret('rootToken', ROOT_TOKEN_LENGTH_MIN);
  const config: ServeConfig = {
    id,
    dataDir: String(settingValue('dataDir')),
    mustExist: settingValue('mustExist') === true,
    peers,
    join: settingValue('join') as string | undefined,
    auth: settingValue('auth') === true,
    rootToken,
    usersMaxAgeMs: settingValue('usersMaxAgeMs') as number | undefined,
    joinToken: readSecret('joinToken') ?? rootToken,
    clusterName: String(settingValue('clusterName')),
    listen: parseHostPort(String(settingValue('listen'))),
    peerListen: (settingValue('peerListen') as string | undefined) ?? peers[id],
    tls: tlsOptionsFrom(settings),
    advertise: settingValue('advertise') as string | undefined,
    redis:
      redisListen === undefined
        ? undefined
        : { listen: parseHostPort(redisListen), advertise: redisAdvertise, masterName },
    labels: settingValue('label') as Labels | undefined,
    electionTimeoutMs: Number(settingValue('electionTimeoutMs') ?? DEFAULT_RAFT_TIMEOUTS.electionTimeoutMs),
    heartbeatIntervalMs: Number(settingValue('heartbeatIntervalMs') ?? DEFAULT_RAFT_TIMEOUTS.heartbeatIntervalMs),
    readLeaseMs: settingValue('readLeaseMs') as number | undefined,
    logLevel: String(settingValue('logLevel')),
    logFormat: String(settingValue('logFormat')),
    logRepeatsMax: Number(settingValue('logRepeatsMax')),
    storage: overrideDefaults(settings, STORAGE_DEFAULTS),
    pollMicros: settingValue('pollMicros') as number | undefined,
    limits: overrideDefaults(settings, DEFAULT_NODE_LIMITS),
    server: settingValue('server') as BackendChoice,
    serverLimits: overrideDefaults(settings, DEFAULT_SERVER_LIMITS),
  };
  validateNodeOptions(config.limits, config);
  validateTuning(config.storage);
  validateLogSizes(config.storage.segmentBytes, config.limits.maxLogBytes);
  validateServerLimits(config.serverLimits);
  checkMembership(config);
  checkListeners(config, settingValue);
  return config;
}

/** Returns a copy of `defaults` in which each field is overridden by the setting of the same name. */
function overrideDefaults<T extends object>(settings: Settings, defaults: T): T {
  const entries = Object.entries(defaults).map(([name, defaultValue]) => [
    name,
    settings.get(name)?.value ?? defaultValue,
  ]);
  return Object.fromEntries(entries) as T;
}

function checkMembership({ id, peers, join, peerListen }: ServeConfig): void {
  const ids = Object.keys(peers);
  if (join !== undefined && ids.length > 0) {
    throw new UsageError(
      'join and peers cannot be combined',
      'a joining node receives the peer list from the cluster',
      'remove the peers option',
    );
  }
  if (join !== undefined && peerListen === undefined) {
    throw new UsageError(
      'join requires peerListen',
      'the other nodes must be able to connect to this node',
      `specify the address to listen on for peers: ${flagName('peerListen')} HOST:PORT`,
    );
  }
  if (ids.length > 0 && !(id in peers)) {
    throw new UsageError(
      `node ${id} is not among the peers ${ids.join(', ')}`,
      'peers must list every node, including this one',
      'correct the id or the peers option',
    );
  }
}

function tlsOptionsFrom(settings: Settings): TlsOptions | undefined {
  const names = ['tlsCa', 'tlsCert', 'tlsKey', 'tlsOptional', 'tlsClientCerts'];
  const [ca, cert, key, optional, clientCerts = 'off'] = names.map((name) => settings.get(name)?.value);
  const source = settings.get('tlsCa')?.source ?? '';
  if (ca && cert === undefined && source.startsWith('environment'))
    throw new UsageError(
      'ERAFT_TLS_CA is set, but this node has no certificate',
      'the variable applies to eraft serve as well as to the client commands',
      'specify --tls-cert and --tls-key. To serve without TLS: env -u ERAFT_TLS_CA eraft serve …',
    );
  const hasTls = ca || cert || key || optional || clientCerts !== 'off';
  return hasTls ? ({ ca, cert, key, optional, clientCerts } as TlsOptions) : undefined;
}

/**
 * Checks three things: the TLS options are consistent, no listener is exposed to the network unprotected, and the node
 * has an address that it can advertise to clients.
 */
function checkListeners(
  { listen, peerListen, advertise, tls }: ServeConfig,
  settingValue: (name: string) => OptionValue | undefined,
): void {
  if (tls !== undefined) validateTlsOptions('eraft serve', tls, /* hasPeers */ peerListen !== undefined);
  const protection = { tls, auth: settingValue('auth') === true, insecure: settingValue('insecure') === true };
  for (const address of [settingValue('listen'), settingValue('redisListen')]) {
    if (address !== undefined) validateExposure(String(address), 'clients', protection);
  }
  if (peerListen !== undefined) validateExposure(peerListen, 'nodes', protection);
  if (isWildcard(listen.host) && advertise === undefined) {
    throw new UsageError(
      `cannot advertise the wildcard address ${listen.host}:${listen.port} to clients`,
      'nodes send clients the address of the leader, so it must be one that clients can connect to',
      `specify the address that clients use: ${flagName('advertise')} HOST:PORT`,
    );
  }
}
