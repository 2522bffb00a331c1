// Starts and stops the processes of simulated nodes, and reports failures that no injected fault explains.
import { EraftError } from '../../ts/base/errors.js';
import type { Prng } from '../../ts/simulation/prng.js';
import type { Trace } from '../../ts/simulation/trace.js';
import type { ClientNetwork } from './client-network.js';
import type { Cluster } from './cluster.js';
import { ExpectedFailures } from './expected-failures.js';
import type { RunEvent } from './faults/context.js';
import type { JoiningNodes } from './members/joining-nodes.js';
import type { SimulatedNode } from './node.js';

/** The typical delay before a failed process restarts. */
export const RESTART_MS = 200;
/** After a graceful stop, the node's last responses reach its peers for this long. It exceeds the usual latencies. */
const LINGER_MS = 30;

export interface ProcessSupervisorDeps {
  readonly cluster: Cluster;
  readonly clientNetwork: () => ClientNetwork;
  /** Manages the nodes that ask to be added to the running cluster. */
  readonly joiningNodes: () => JoiningNodes;
  readonly prng: Prng;
  readonly trace: Trace;
  /** Queues an asynchronous task, which completes before virtual time advances. */
  readonly enqueueTask: (run: () => Promise<void>) => void;
  /** Called before a start is queued. The tasks that it queues run first. */
  readonly onStartRequested: (node: SimulatedNode) => void;
  /** Called just before a process starts. It may inject a disk fault. */
  readonly beforeStart: (node: SimulatedNode) => void;
  /** Called when a start has failed with ERAFT_VERSION. Returns whether that was expected. */
  readonly onVersionRefused: (node: SimulatedNode) => boolean;
  readonly report: (event: RunEvent) => void;
  /** Reports a violation of the named invariant. */
  readonly fail: (invariant: string, message: string) => void;
}

export class ProcessSupervisor {
  readonly expectedFailures = new ExpectedFailures();
  /** The nodes that must not start: one in a long outage, or those that stay down after the faults are healed. */
  keptDown: readonly SimulatedNode[] = [];
  readonly #deps: ProcessSupervisorDeps;
  #isClosed = false;

  constructor(deps: ProcessSupervisorDeps) {
    this.#deps = deps;
  }

  #schedule(ms: number, run: () => void): void {
    const { time } = this.#deps.cluster;
    time.at(time.now() + ms, run);
  }

  start(node: SimulatedNode): void {
    const { trace, enqueueTask, joiningNodes } = this.#deps;
    if (!this.#mayStart(node)) return;
    if (node.isJoiningNode && node.wiped) {
      // The node's disk was wiped, so it would join as a new node. Remove it, so that a later join can use its machine.
      enqueueTask(() => this.discard(node));
      return;
    }
    this.#deps.onStartRequested(node);
    trace.recordEvent(`the node on machine ${node.machineId} starts`);
    enqueueTask(async () => {
      if (!this.#mayStart(node)) return;
      node.startup = this.#open(node);
      // A joining node finishes its startup only after virtual time advances, so wait only until it has sent its join
      // request.
      await joiningNodes().untilStartedOrJoining(node.startup);
    });
  }

  /** Ignores the restarts that are still scheduled, because the disks are about to be freed. */
  close(): void {
    this.#isClosed = true;
  }

  #mayStart(node: SimulatedNode): boolean {
    if (this.#isClosed) return false;
    // `kvNode` is the real node in a running process, and `startup` is set while a process is starting.
    const isUp = node.kvNode !== null || node.startup !== null;
    return !isUp && !this.keptDown.includes(node) && this.#deps.cluster.nodes.includes(node);
  }

  async #open(node: SimulatedNode): Promise<void> {
    const { trace, clientNetwork, beforeStart, fail } = this.#deps;
    beforeStart(node);
    try {
      await node.start();
    } catch (error) {
      await this.#onStartFailed(node, error);
      return;
    } finally {
      node.startup = null;
    }
    await clientNetwork().onNodeStarted(node);
    trace.recordEvent(`node ${node.id} is up`);
    if (node.bitRot !== '') fail('BitRotDetected', `node ${node.id} started without detecting bit rot: ${node.bitRot}`);
    // The start has not reached an injected power loss, or has ignored the errors.
    if (this.expectedFailures.needsCrash(node)) this.killAndRestart(node, 'power', RESTART_MS);
  }

  async #onStartFailed(node: SimulatedNode, error: unknown): Promise<void> {
    const { trace, prng, report, fail } = this.#deps;
    const code = EraftError.is(error) ? error.code : '';
    trace.recordEvent(`the node on machine ${node.machineId} fails to start: ${code}`);
    report({ event: 'start-failed', code, wasMember: node.hasBeenMember });
    // The join was cancelled, or the node was removed before it learned that it had joined.
    if (node.isJoiningNode && (code === 'ERAFT_UNAVAILABLE' || code === 'ERAFT_DATA_MISMATCH')) {
      await this.discard(node);
      return;
    }
    // NoFalseLogLoss checks the cause of ERAFT_LOG_LOST.
    const isLogLost = code === 'ERAFT_LOG_LOST';
    const isTooOld = code === 'ERAFT_VERSION' && this.#deps.onVersionRefused(node);
    if (!isLogLost && !isTooOld && !this.expectedFailures.isExpectedOpenError(node, error)) {
      const details = error instanceof Error ? (error.stack ?? error.message) : String(error);
      fail('OpenFailed', `node ${node.id}: ${details}`);
    }
    if (this.expectedFailures.needsCrash(node) || prng.chance(0.3)) {
      this.#forgetFaults(node);
      node.cutPower(prng.nextSeed());
    }
    // The service manager does not restart a node that has lost its log, but an operator may try.
    if (!isLogLost || prng.chance(0.3)) this.#schedule(RESTART_MS, () => this.start(node));
  }

  /** Called before a power failure, which ends the injected faults of the node's disk. */
  #forgetFaults(node: SimulatedNode): void {
    this.expectedFailures.onCrashed(node);
    node.failStore(/* writes */ 0, /* flushes */ 0); // cancels pending RocksDB failures
  }

  /**
   * Ends the node's process, by a power failure (`power`) or a graceful stop (`process`), and restarts it later. If an
   * injected power loss has already disabled the disk, `mode` is ignored and the node crashes.
   */
  killAndRestart(node: SimulatedNode, mode: 'power' | 'process', restartAfterMs: number): void {
    if (node.kvNode === null) return;
    this.#deps.enqueueTask(async () => {
      // An earlier task may have stopped the process gracefully. A crash would then leave the disk's faults in place.
      if (node.kvNode === null) return;
      if (mode === 'process' && !this.expectedFailures.needsCrash(node)) {
        if (node.endpoint !== null) node.endpoint.lingerMs = LINGER_MS;
        await node.stop();
      } else {
        this.#forgetFaults(node);
        await node.crash();
      }
    });
    this.#schedule(restartAfterMs, () => this.start(node));
  }

  /**
   * Shuts the node down as `eraft serve` does on SIGTERM, and restarts it later. That takes virtual time, in which other
   * faults may end the process first.
   */
  shutDownAndRestart(node: SimulatedNode, restartAfterMs: number): void {
    const { kvNode, clock } = node;
    if (kvNode === null) return;
    const listeners = this.#deps.clientNetwork().listenersOf(node);
    clock?.poll(async () => {
      await listeners?.transferAndClose();
      // `KvNode.close` starts with this step. Its other steps close the storage, and so must run in a task.
      await kvNode.transferLeadership();
      if (node.kvNode === kvNode) this.killAndRestart(node, 'process', restartAfterMs);
    });
  }

  /** Stops the node permanently. */
  async discard(node: SimulatedNode): Promise<void> {
    await node.crash();
    this.#deps.cluster.discard(node);
  }

  /** Restarts a node that has failed. Reports a violation unless an injected fault explains the failure. */
  onNodeFailed(node: SimulatedNode): void {
    const { prng, fail } = this.#deps;
    const unexpected = this.expectedFailures.checkFailure(node);
    if (unexpected !== '') fail('UnexpectedNodeFailure', `node ${node.id}: ${unexpected}`);
    this.killAndRestart(node, prng.chance(0.7) ? 'power' : 'process', prng.exponential(RESTART_MS));
  }
}
