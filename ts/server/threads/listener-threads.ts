// Starts, controls and stops the listener threads of a server. It runs on the Raft thread, in place of `Listeners`.
import { lookup } from 'node:dns/promises';
import { closeSync } from 'node:fs';
import { MessageChannel, type MessagePort } from 'node:worker_threads';
import { type Clock, sleep } from '../../base/clock.js';
import { EraftError, errorMessage } from '../../base/errors.js';
import { assertSetting } from '../../base/known-options.js';
import { AUDIT_MESSAGE, type Logger } from '../../base/logger.js';
import { HTTP_CHANNEL } from '../../base/tracing.js';
import { KvNode } from '../../kv/kv-node.js';
import { listenOnSharedPort } from '../../storage/index.js';
import { createReadSlots } from '../../threads/direct-reads.js';
import { createLinkMemory, ThreadLink } from '../../threads/link.js';
import { spawnWorker } from '../../threads/spawn.js';
import { receiveTraces } from '../../threads/trace-relay.js';
import type { TlsContext } from '../../tls/tls.js';
import type { HostPort } from '../../transport/address.js';
import { listenError } from '../backends/listen.js';
import { setUwsHeaderLimit } from '../backends/uws-loader.js';
import type { SharedCounts } from '../common/shared-counts.js';
import { limitsOfThread, type ServerLimits } from '../limits.js';
import { addCounts, type ListenerStats } from '../listener-stats.js';
import type { BoundPorts, ListenerAddresses } from '../listeners.js';
import type { Reports, ServedNode } from '../node-interface.js';
import { NodeRelay } from './node-relay.js';
import { clockOriginMs, type ListenerMethods, type ListenerThreadData, type RaftThreadMethods } from './protocol.js';

/** The threads get the node's state at this interval, and at once after a change that a client could observe. */
export const STATE_INTERVAL_MS = 250;
/** A thread that does not respond for this long has failed. The other threads wait for it in some Redis commands. */
const SILENCE_MS_MAX = 60_000;
/** A thread that is too busy to report its counters within this time is counted with its previous ones. */
const STATS_TIMEOUT_MS = 1_000;
/** A thread opens about a hundred files at once while it loads its modules. */
const CONCURRENT_STARTS_MAX = 2;

interface ListenerThreadsOptions {
  readonly threadCount: number;
  readonly addresses: ListenerAddresses;
  readonly tls: TlsContext | undefined;
  readonly limits: ServerLimits;
  readonly counts: SharedCounts;
  readonly logger: Logger;
  readonly clock: Clock;
}

interface Thread {
  readonly data: ListenerThreadData;
  readonly link: ThreadLink<ListenerMethods>;
  /** The object that `link` calls. `serve` adds the methods that need a node. */
  readonly methods: Partial<RaftThreadMethods>;
  readonly exited: Promise<void>;
  readonly fail: (cause: unknown) => void;
  /** The age of the unanswered ping. It is measured in intervals, so that a pause of the process does not count. */
  silentIntervals: number;
  relay?: NodeRelay;
  /** The thread's latest counters. Set once it listens. */
  stats?: ListenerStats | undefined;
}

export class ListenerThreads {
  /** Resolves when a thread has had an uncaught exception, has stopped responding, or has exited by itself. */
  readonly failed: Promise<EraftError>;
  readonly #options: ListenerThreadsOptions;
  readonly #threads: Thread[] = [];
  #fail!: (error: EraftError) => void;
  #stopWatchingTls: (() => void) | undefined;
  #stopSendingState: (() => void) | undefined;
  #isClosing = false;

  constructor(options: ListenerThreadsOptions) {
    assertSetting(process.platform === 'linux', 'listener threads need Linux; set listenerThreads to 0');
    this.#options = options;
    this.failed = new Promise((resolve) => {
      this.#fail = resolve;
    });
  }

  async listen(): Promise<BoundPorts> {
    const { threadCount, tls } = this.#options;
    setUwsHeaderLimit();
    const updateCount = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
    const siblings = connectPairwise(threadCount).map((ports, thread) => ({ thread, ports, updateCount }));
    while (siblings.length > 0)
      await finishAll(siblings.splice(0, CONCURRENT_STARTS_MAX).map((each) => this.#start(each)));
    const [first, ...others] = this.#threads;
    const { addresses, bound } = await this.#listenOnFirst(first as Thread);
    // All threads use the backend that the first has chosen, so only that one logs its reasons.
    const backend = bound.httpBackend.kind;
    await finishAll(others.map(({ link }) => link.call('listen', { ...addresses, backend }, tls?.copy)));
    for (const thread of this.#threads) thread.stats = await thread.link.call('stats');
    this.#stopWatchingTls = tls?.watch(undefined, async ({ pems }) => {
      await Promise.all(this.#threads.map(({ link }) => link.call('adoptTls', pems)));
    });
    return bound;
  }

  /**
   * A port is first bound with a socket that fails if any other listens on it, even one of another node's listener
   * threads. That socket keeps the port until the first thread shares it.
   */
  async #listenOnFirst({ link }: Thread): Promise<{ addresses: ListenerAddresses; bound: BoundPorts }> {
    const { addresses: requested, tls } = this.#options;
    const descriptors: number[] = [];
    const bind = async ({ host, port }: HostPort): Promise<HostPort> => {
      try {
        const { address } = await lookup(host);
        const socket = listenOnSharedPort(address, port, /* isFirst */ true);
        descriptors.push(socket.fd);
        return { host: address, port: socket.port };
      } catch (cause) {
        throw listenError(host, port, cause as Error);
      }
    };
    try {
      const http = await bind(requested.http);
      const redis = requested.redis && { ...requested.redis, listen: await bind(requested.redis.listen) };
      const addresses = { ...requested, http, redis };
      return { addresses, bound: await link.call('listen', addresses, tls?.copy) };
    } finally {
      for (const descriptor of descriptors) closeSync(descriptor);
    }
  }

  async #start(siblings: ListenerThreadData['siblings']): Promise<void> {
    const { threadCount, limits, counts, logger, clock } = this.#options;
    const name = `listener thread ${siblings.thread + 1}`;
    const data: ListenerThreadData = {
      threadCount,
      limits: limitsOfThread(limits, threadCount),
      siblings,
      linkMemory: createLinkMemory(),
      countsMemory: counts.memory,
      readSlots: createReadSlots(),
      sendCapacity: new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT)),
      clockOriginMs: clockOriginMs(clock.now),
      isTraced: HTTP_CHANNEL.hasSubscribers,
    };
    const failure = (cause: unknown) =>
      new EraftError('ERAFT_FAILED', `${name} has failed: ${errorMessage(cause)}`, { cause });
    const workerOptions = { name, workerData: data, transferList: [...siblings.ports] };
    const worker = await spawnWorker('server/threads/main.js', workerOptions).catch((cause) => {
      throw failure(cause);
    });
    const fail = (cause: unknown): void => this.#fail(failure(cause));
    const traces = receiveTraces();
    const methods: Thread['methods'] = {
      ...traces,
      audit: (fields) => logger.info(AUDIT_MESSAGE, fields),
      onFailed: fail,
    };
    const onFrame = (connectionId: number, frame: Uint8Array) => thread.relay?.onFrame(connectionId, frame);
    const link = new ThreadLink<ListenerMethods>({
      port: worker,
      memory: data.linkMemory,
      side: 'parent',
      methods,
      onFrame,
      onDrained: () => methods.resumeReads?.(),
      logger,
    });
    worker.on('error', fail);
    const exited = new Promise<number>((resolve) => worker.once('exit', resolve)).then((code) => {
      const error = failure(`it exited with code ${code}`);
      link.end(error);
      traces.endAll();
      thread.relay?.close();
      if (!this.#isClosing) this.#fail(error);
    });
    const thread: Thread = { data, link, methods, exited, fail, silentIntervals: 0 };
    this.#threads.push(thread);
  }

  serve(node: ServedNode, reports: Reports): void {
    if (!(node instanceof KvNode)) throw new TypeError('listener threads can serve only a KvNode');
    const { clock } = this.#options;
    for (const thread of this.#threads) {
      thread.relay = new NodeRelay(node, thread.link, thread.data, clock);
      Object.assign(thread.methods, reports, thread.relay.methods);
    }
    const sendState = (): void => {
      for (const { relay } of this.#threads) relay?.sendState();
    };
    const repeat = (): void => {
      timer = clock.after(STATE_INTERVAL_MS, repeat);
      sendState();
      for (const thread of this.#threads) checkResponds(thread);
    };
    let timer = clock.after(STATE_INTERVAL_MS, repeat);
    const unsubscribe = node.service.onLeaderChange(sendState);
    node.events.on('failed', sendState);
    this.#stopSendingState = () => {
      timer.cancel();
      unsubscribe();
      node.events.off('failed', sendState);
    };
  }

  async stats(): Promise<ListenerStats> {
    const refreshed = this.#threads.map(async (thread) => {
      thread.stats = await thread.link.call('stats').catch(() => thread.stats);
    });
    await Promise.race([Promise.all(refreshed), sleep(this.#options.clock, STATS_TIMEOUT_MS)]);
    return this.#threads.map(({ stats }) => stats as ListenerStats).reduce(addCounts);
  }

  startDrainPeriod(): void {
    for (const { link } of this.#threads) link.notify('startDrainPeriod');
  }

  async waitUntilEmpty(timeoutMs: number): Promise<void> {
    const emptied = this.#threads.map(({ link }) => link.call('waitUntilEmpty', timeoutMs));
    await Promise.race([Promise.allSettled(emptied), sleep(this.#options.clock, timeoutMs)]);
  }

  /** The threads exit by themselves, because uWebSockets.js aborts the process if one is terminated. */
  async close(): Promise<void> {
    this.#isClosing = true;
    this.#stopWatchingTls?.();
    for (const { link } of this.#threads) link.notify('close');
    await Promise.all(this.#threads.map(({ exited }) => exited));
    this.#stopSendingState?.();
  }
}

/** Called at each interval. Pings a thread that has answered the last ping, and fails one that stays silent. */
function checkResponds(thread: Thread): void {
  const onAnswer = (): void => {
    thread.silentIntervals = 0;
  };
  if (thread.silentIntervals === 0) thread.link.call('ping').then(onAnswer, onAnswer);
  if (thread.silentIntervals++ === SILENCE_MS_MAX / STATE_INTERVAL_MS)
    thread.fail(new Error(`it has not responded for ${SILENCE_MS_MAX} ms`));
}

/** Rejects only when all steps have ended, because `close` would miss a thread or a socket that is still opening. */
async function finishAll(steps: readonly Promise<unknown>[]): Promise<void> {
  await Promise.allSettled(steps);
  await Promise.all(steps);
}

/** Returns the ports of each thread, one for each other thread. */
function connectPairwise(threadCount: number): MessagePort[][] {
  const ports = Array.from({ length: threadCount }, (): MessagePort[] => []);
  for (const [i, own] of ports.entries())
    for (const other of ports.slice(0, i)) {
      const { port1, port2 } = new MessageChannel();
      own.push(port1);
      other.push(port2);
    }
  return ports;
}
