// The liveness invariant ReadyNodeServes: a node that reports ready, and can reach a shard's quorum, serves that shard
// within a bounded time through every listener.
//
// The main workload cannot show this, because its clients leave a node that fails them. This check runs while the
// network is healed, so a node can reach every node that is running.
import { EraftError } from '../../ts/base/errors.js';
import { countImpairedShards } from '../../ts/kv/status/availability.js';
import { Prng } from '../../ts/simulation/prng.js';
import { ignoreExpectedError, type WorkloadDeps } from './client-loops.js';
import { sendOnce } from './http-client.js';
import { buildRequest } from './http-requests.js';
import { type InvariantChecker, Violation } from './invariant-checker.js';
import { clientAddressOf, type SimulatedNode } from './node.js';
import { createNodeClient, type Listener } from './node-client.js';
import type { TimeStepper } from './time-stepper.js';

const LISTENERS: readonly Listener[] = ['WebSocket', 'HTTP', 'Redis', 'embedded'];
/** The bound is this time plus `BOUND_ELECTIONS` election timeouts. */
const BOUND_MS = 5_000;
const BOUND_ELECTIONS = 10;
const ATTEMPT_TIMEOUT_MS = 2_000;
const RETRY_MS = 100;
const WATCH_START_MS = 300;

export interface ReadinessCheckDeps extends WorkloadDeps {
  readonly stepper: TimeStepper;
  readonly checker: () => InvariantChecker;
  /** Returns whether the node's disk lacks data that the node has acknowledged. */
  readonly isLost: (node: SimulatedNode) => boolean;
  /** The keys at which shards may have been split. */
  readonly splitKeys: readonly string[];
  /** Returns a token that may read and write all keys. */
  readonly token: () => string;
}

interface Failure {
  readonly key: string;
  readonly error: EraftError;
}

export class ReadinessCheck {
  readonly #deps: ReadinessCheckDeps;
  readonly #prng: Prng;

  constructor(deps: ReadinessCheckDeps) {
    this.#deps = deps;
    this.#prng = new Prng(deps.options.seed, 'readiness');
  }

  /**
   * Checks every listener of every node, and rejects with a `Violation` if one fails. The listeners take turns, because
   * each needs a session, and a run may allow only a few.
   */
  async run(): Promise<void> {
    const { nodes, stepper } = this.#deps;
    for (const node of nodes()) {
      for (const listener of LISTENERS)
        if (node.running) await stepper.runUntilSettled('the readiness check', this.#checkListener(node, listener));
    }
  }

  /**
   * Keeps an idle watch open through each of `nodes` while `during` runs. A node forwards such a watch to the shards'
   * leaders, and so has requests pending on them if they stop.
   */
  async whileWatching(nodes: readonly SimulatedNode[], during: () => Promise<void>): Promise<void> {
    const { network, loops, stepper } = this.#deps;
    const request = buildRequest('GET', '/v1/watch', {});
    const disconnects = nodes.map(({ machineId }) =>
      network.request(loops.processOf(1), clientAddressOf(machineId), request, () => undefined),
    );
    await stepper.runFor(WATCH_START_MS);
    await during();
    for (const disconnect of disconnects) disconnect();
  }

  /** Waits until the metrics of every running node show an outage, if a shard has lost its quorum. */
  async awaitOutageInMetrics(): Promise<void> {
    const { nodes, stepper, isLost } = this.#deps;
    const showsOutage = ({ running, multiRaft }: SimulatedNode): boolean =>
      !running || multiRaft === null || countImpairedShards(multiRaft.cluster).shardsUnavailable > 0;
    // A node that has lost data without noticing may still complete a quorum.
    const mayBeAvailable = (): boolean =>
      nodes().some(isLost) || this.#oneKeyPerShard().every((key) => this.#hasQuorum(key));
    await stepper.runUntil(
      'all nodes to count an unavailable shard',
      () => mayBeAvailable() || nodes().every(showsOutage),
    );
  }

  async #checkListener(node: SimulatedNode, listener: Listener): Promise<void> {
    const { options, loops, report } = this.#deps;
    const { clock } = loops.processOf(1);
    const boundMs = BOUND_MS + BOUND_ELECTIONS * options.electionTimeoutMs;
    const deadline = clock.now() + boundMs;
    let keys = this.#oneKeyPerShard();
    while ((await this.#isReady(node)) && node.running) {
      keys = keys.filter((key) => this.#hasQuorum(key));
      const failures = await this.#use(node, listener, keys);
      if (failures.length === 0) return report({ event: 'ready-node-served', listener });
      if (this.#mayLackForwardSlot()) return;
      keys = failures.map(({ key }) => key);
      const failure = failures.find(({ key }) => this.#hasQuorum(key));
      if (failure !== undefined && clock.now() > deadline)
        throw new Violation(
          'ReadyNodeServes',
          `node ${node.id} is ready, but its ${listener} listener has not served ${failure.key} for ${boundMs} ms: ` +
            `${failure.error.code} ${failure.error.message}`,
        );
      await loops.sleep(RETRY_MS);
    }
  }

  /**
   * Returns whether a request for a shard without a quorum may occupy the node's only forwarding slot. The node then
   * cannot serve the other shards either, which is not a violation.
   */
  #mayLackForwardSlot(): boolean {
    if (this.#deps.options.forwardFramesMax > 1) return false;
    return this.#oneKeyPerShard().some((key) => !this.#hasQuorum(key));
  }

  /**
   * Writes and reads all keys over a new connection, as many at a time as the nodes' queues admit. Further requests would
   * be rejected and retried after a backoff, which takes seconds if a queue has room for only one.
   */
  async #use(node: SimulatedNode, listener: Listener, keys: readonly string[]): Promise<Failure[]> {
    const { network, loops, token } = this.#deps;
    const { forwardFramesMax, proposalFramesMax, readFramesMax } = this.#deps.options;
    const concurrency = Math.min(forwardFramesMax, proposalFramesMax, readFramesMax);
    if (keys.length === 0) return [];
    const options = { network, node, token: token(), random: this.#prng.next, timeoutMs: ATTEMPT_TIMEOUT_MS };
    const client = createNodeClient(listener, { ...options, client: loops.processOf(1) });
    const failures: Failure[] = [];
    const useKey = async (key: string): Promise<void> => {
      try {
        await client.write(key);
        await client.read(key);
      } catch (error) {
        ignoreExpectedError(error);
        if (EraftError.is(error)) failures.push({ key, error });
      }
    };
    for (let i = 0; i < keys.length; i += concurrency) await Promise.all(keys.slice(i, i + concurrency).map(useKey));
    client.close();
    return failures;
  }

  async #isReady({ machineId }: SimulatedNode): Promise<boolean> {
    const { network, loops } = this.#deps;
    const request = buildRequest('GET', '/ready', {});
    const response = await sendOnce(
      network,
      loops.processOf(1),
      clientAddressOf(machineId),
      request,
      ATTEMPT_TIMEOUT_MS,
    );
    return response?.status === 200;
  }

  /** The key of the first shard lies outside all ranges that the main workload deletes. */
  #oneKeyPerShard(): string[] {
    const checker = this.#deps.checker();
    const keys = ['a', ...this.#deps.splitKeys].map((key) => `${key}~ready`);
    return keys.filter((key, i) => i === keys.findIndex((other) => checker.groupOf(other) === checker.groupOf(key)));
  }

  /** Returns whether a quorum of the key's shard is running and has its data, by the configuration in the latest log. */
  #hasQuorum(key: string): boolean {
    const checker = this.#deps.checker();
    const replicas = checker.groups.find(({ group }) => group === checker.groupOf(key))?.replicas ?? [];
    const rafts = replicas
      .filter(
        ({ node, runningReplica }) =>
          node.running && !this.#deps.isLost(node) && runningReplica?.inspect().applier.applied,
      )
      .flatMap(({ raft }) => raft ?? []);
    const [latest] = rafts.toSorted((a, b) => b.lastIndex - a.lastIndex);
    return latest?.conf.voteResult((voter) => rafts.some(({ id }) => id === voter)) === 'won';
  }
}
