// One replica as a process: from its configuration to listening ports, and to an orderly end.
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

/** Longer than the server drains and the store flushes; then the process ends as it is, which the log survives. */
const STOP_TIMEOUT_MS = 30_000;

/**
 * Runs a replica until SIGTERM, SIGINT, the end of its terminal or of `input`, or a failure that a restart may mend.
 *
 * @returns the exit code
 * @throws EraftError when it cannot start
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
  // An empty folder is worth a word: it may be the wrong one, or one whose disk is not mounted.
  const isNew = !existsSync(join(dataDir, 'identity'));
  if (!(await waitForName(config.listen.host, logger, stop))) return EXIT.ok;
  const pollMicros = pollMicrosOf(config);
  const { server, replica } = await open({ ...config, storage: { ...config.storage, pollMicros } }, logger);
  context.replica = replica.id;
  const failed = new Promise<EraftError>((done) => replica.events.once('failed', done));
  const found = isNew ? `new data folder ${dataDir}, without any data` : 'data recovered';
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
    logger.error('the replica has failed and is stopping', { error: end });
    process.stderr.write(renderError(end));
  } else {
    logger.info(`stopping: ${end}`);
  }
  const late = setTimeout(() => {
    logger.warn(`not stopped after ${STOP_TIMEOUT_MS} ms: ending the process; no confirmed write is lost`);
    process.exit(EXIT.failure);
  }, STOP_TIMEOUT_MS);
  await server.leave(replica);
  await replica.close();
  clearTimeout(late);
  logger.info('stopped', { event: 'stopped' });
  return typeof end === 'string' ? EXIT.ok : EXIT.failure;
}

/**
 * A restart would meet the same entry again, for ever. So the process goes on: it says what is wrong to whoever asks, and ends
 * when it is told to.
 */
function staysWith({ cause, message }: EraftError, logger: Logger): boolean {
  if (!EraftError.is(cause) || cause.code !== 'ERAFT_CANNOT_APPLY') return false;
  logger.error('nothing is served any more, and a restart does not help: running on to tell why', {
    code: cause.code,
    error: message,
  });
  return true;
}

interface Opened {
  readonly server: Server;
  readonly replica: ReplicaNode;
}

/** Binds the port first: one that is taken is noticed before the recovery, and /health answers during it. */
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

/** Under a quota, the time that polling takes would be missing for requests. */
function pollMicrosOf({ pollMicros }: ServeConfig): number {
  return pollMicros ?? (loadScheduler().hasProcessorsToSpare() ? SERVE_POLL_MICROS : 0);
}

function joining(
  endpoints: string,
  token: string | undefined,
  logger: Logger,
): (newcomer: Newcomer, tls?: Tls) => Promise<Joined> {
  return async (newcomer, tls) => {
    logger.info(`asking ${endpoints} to take this replica in (--join)`);
    try {
      return await askToJoin(endpoints, newcomer, tls, token);
    } catch (cause) {
      if (cause instanceof LoopbackRefusal) throw cause;
      if (!EraftError.is(cause) || ['ERAFT_REPLICA_UNKNOWN', 'ERAFT_TLS'].includes(cause.code)) throw cause;
      const isDenied = cause.code === 'ERAFT_UNAUTHENTICATED' || cause.code === 'ERAFT_FORBIDDEN';
      const advice = isDenied
        ? 'Give the token of an administrator: --join-token-file'
        : '--join must name a running replica of the cluster, at the address that clients use (its --listen), or other replicas (its --peer-listen)';
      throw new EraftError(cause.code, `${endpoints} did not take this replica in: ${cause.message}. ${advice}`, {
        cause,
      });
    }
  };
}

/** Resolves with the reason, once. A second signal does not hurry: closing is bounded anyway. */
function stopRequested(input: Readable | undefined): Promise<string> {
  return new Promise((done) => {
    for (const signal of stopSignals()) process.on(signal, () => done(signal));
    if (input === undefined) return;
    input.on('end', () => done('the supervisor has ended'));
    input.on('error', () => done('the supervisor has ended'));
    input.resume();
    // It tells of the end, but is no reason to live on: a replica that could not start has to end.
    if (input instanceof Socket) input.unref();
  });
}
