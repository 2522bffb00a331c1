// The lifecycle of a node process: start from the configuration, serve, and shut down gracefully.
import { existsSync } from 'node:fs';
import { Socket } from 'node:net';
import { join, resolve } from 'node:path';
import type { Readable } from 'node:stream';
import { EraftError } from '../../base/errors.js';
import type { Logger } from '../../base/logger.js';
import { VERSION } from '../../base/version.js';
import { askToJoin } from '../../embed/joining.js';
import { LoopbackRefusal } from '../../embed/loopback.js';
import { type Joined, type Newcomer, ReplicaNode } from '../../kv/replica.js';
import { Server } from '../../server/server.js';
import { loadScheduler } from '../../storage/index.js';
import { loadTls } from '../../tls/load.js';
import type { Tls } from '../../tls/tls.js';
import { SERVING } from '../cluster/replica.js';
import { SERVE_POLL_MICROS } from '../config/options.js';
import type { ServeConfig } from '../config/replica.js';
import { EXIT, type ExitCode, renderError } from '../exit.js';
import { stopSignals } from '../hang-up.js';
import { type LogContext, openLogger } from '../logging.js';
import { waitForName } from './own-name.js';

/**
 * The shutdown deadline. It allows for draining the server and flushing the store. After it the process exits abruptly,
 * which is safe because acknowledged writes are in the WAL.
 */
const STOP_TIMEOUT_MS = 30_000;

/**
 * Runs a node until it receives a stop signal, `supervisorPipe` closes, or the node fails in a way that a restart may
 * fix.
 *
 * @returns The exit code.
 * @throws EraftError if the node cannot start.
 */
export async function runReplica(
  config: ServeConfig,
  warnings: readonly string[],
  input: Readable | undefined,
): Promise<ExitCode> {
  const context: LogContext = {};
  const logger = openLogger(config.logLevel, config.logFormat, context, config.logRepeatsMax);
  for (const warning of warnings) logger.warn(warning);
  const stop = stopRequested(input);
  const dataDir = resolve(config.dataDir);
  // A new data directory is logged explicitly, because it may indicate a wrong path or an unmounted disk.
  const isNew = !existsSync(join(dataDir, 'identity'));
  if (!(await waitForName(config.listen.host, logger, stop))) return EXIT.ok;
  const pollMicros = pollMicrosOf(config);
  const { server, replica } = await open({ ...config, storage: { ...config.storage, pollMicros } }, logger);
  context.replica = replica.id;
  const failed = new Promise<EraftError>((done) => replica.events.once('failed', done));
  const found = isNew ? `created a new, empty data directory ${dataDir}` : 'data recovered';
  logger.info(`${found}; serving clients on ${server.address}`, {
    event: 'serving',
    address: server.address,
    peers: config.peerListen ?? 'none',
    ...(config.redis && { redis: server.redisAddress }),
    ...(config.tls && { tls: config.tls.optional ? 'optional' : 'required' }),
    dataDir,
    isNew,
    pollMicros,
    cluster: replica.clusterId || 'new',
    version: VERSION,
    pid: process.pid,
  });
  if (input !== undefined) process.stdout.write(`${SERVING}\n`);
  const end = await Promise.race([stop, failed]).then((first) =>
    typeof first !== 'string' && staysWith(first, logger) ? stop : first,
  );
  if (typeof end !== 'string') {
    logger.error('the node has failed and is stopping', { error: end });
    process.stderr.write(renderError(end));
  } else {
    logger.info(`stopping: ${end}`);
  }
  const late = setTimeout(() => {
    logger.warn(`shutdown did not finish within ${STOP_TIMEOUT_MS} ms; exiting now. No acknowledged write is lost`);
    process.exit(EXIT.failure);
  }, STOP_TIMEOUT_MS);
  await server.leave(replica);
  await replica.close();
  clearTimeout(late);
  logger.info('stopped', { event: 'stopped' });
  return typeof end === 'string' ? EXIT.ok : EXIT.failure;
}

/**
 * Returns true, and logs the reason, if the node failed because it cannot apply a committed entry. A restart would fail
 * on the same entry, so the process stays up to report the error until it is stopped.
 */
function staysWith({ cause, message }: EraftError, logger: Logger): boolean {
  if (!EraftError.is(cause) || cause.code !== 'ERAFT_CANNOT_APPLY') return false;
  logger.error('cannot apply a committed entry; serving status only (a restart would fail on the same entry)', {
    code: cause.code,
    error: message,
  });
  return true;
}

interface Opened {
  readonly server: Server;
  readonly replica: ReplicaNode;
}

/**
 * Binds the client port before opening the store, so that a port conflict is detected early and /health responds during
 * recovery.
 */
async function open(config: ServeConfig, logger: Logger): Promise<Opened> {
  const { host, port } = config.listen;
  const tls = config.tls && (await loadTls(config.tls, { hasPeers: config.peerListen !== undefined, logger }));
  const server = await Server.listen({
    tls,
    host,
    port,
    server: config.server,
    redis: config.redis,
    logger,
    limits: config.serverLimits,
  });
  try {
    const replica = await ReplicaNode.open({
      dir: config.dataDir,
      mustExist: config.mustExist,
      ...(config.join === undefined
        ? { id: config.id, peers: config.peers }
        : { join: joining(config.join, config.joinToken, logger) }),
      clusterName: config.clusterName,
      ...(config.peerListen === undefined ? {} : { peerListen: config.peerListen }),
      tls,
      clientAddress: config.advertise ?? server.address,
      labels: config.labels,
      auth: config.auth,
      rootToken: config.rootToken,
      logger,
      storage: config.storage,
      limits: config.limits,
      electionTimeoutMs: config.electionTimeoutMs,
      heartbeatIntervalMs: config.heartbeatIntervalMs,
    });
    server.serve(replica);
    return { server, replica };
  } catch (error) {
    await server.close();
    throw error;
  }
}

/** Busy polling is off by default on a single CPU or under a CPU quota, where it would take time from requests. */
function pollMicrosOf({ pollMicros }: ServeConfig): number {
  return pollMicros ?? (loadScheduler().hasProcessorsToSpare() ? SERVE_POLL_MICROS : 0);
}

function joining(
  endpoints: string,
  token: string | undefined,
  logger: Logger,
): (newcomer: Newcomer, tls?: Tls) => Promise<Joined> {
  return async (newcomer, tls) => {
    logger.info(`requesting to join the cluster at ${endpoints}`);
    try {
      return await askToJoin(endpoints, newcomer, tls, token);
    } catch (cause) {
      if (cause instanceof LoopbackRefusal) throw cause;
      if (!EraftError.is(cause) || ['ERAFT_REPLICA_UNKNOWN', 'ERAFT_TLS'].includes(cause.code)) throw cause;
      const isDenied = cause.code === 'ERAFT_UNAUTHENTICATED' || cause.code === 'ERAFT_FORBIDDEN';
      const advice = isDenied
        ? 'Specify an administrator token with --join-token-file'
        : '--join must be the client address (--listen) or the peer address (--peer-listen) of a running node of the cluster';
      throw new EraftError(cause.code, `cannot join the cluster at ${endpoints}: ${cause.message}. ${advice}`, {
        cause,
      });
    }
  };
}

/**
 * Resolves with the reason for the first stop request. Later signals are ignored, because shutdown has its own
 * deadline.
 */
function stopRequested(input: Readable | undefined): Promise<string> {
  return new Promise((done) => {
    for (const signal of stopSignals()) process.on(signal, () => done(signal));
    if (input === undefined) return;
    input.on('end', () => done('the supervisor has exited'));
    input.on('error', () => done('the supervisor has exited'));
    input.resume();
    // The pipe must not keep the process alive, or a node that failed to start would never exit.
    if (input instanceof Socket) input.unref();
  });
}
