import { EraftError } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import type { ClusterView } from '../../multiraft/cluster-view.js';
import { decodeHello, encodeWelcome, FEATURE, type Hello } from '../../proto/connection-frames.js';
import { PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN } from '../../proto/frame.js';
import type { NodeDeps } from '../node-deps.js';
import type { PendingRequest } from '../pending-request.js';
import type { LeaderTracker } from './leader-tracker.js';
import type { Router } from './router.js';

/** How long a Hello waits for the cluster to form. It is then rejected, so that the client can try another node. */
const FORMATION_WAIT_MS = 1_000;

interface WaitingHello {
  readonly hello: Hello;
  readonly pending: PendingRequest;
  readonly deadline: number;
}

interface HandshakeHandlerDeps extends NodeDeps<'cluster' | 'metaReplica' | 'clock'> {
  readonly router: Router;
  readonly leaders: LeaderTracker;
  /** The most outstanding write frames, and separately read frames, per connection. Sent in the Welcome frame. */
  readonly inflightBatchesMax: number;
}

/**
 * Handles the client handshake: a Hello frame, to which the node responds with a Welcome frame.
 *
 * A new cluster has formed once it has applied the log entry that sets the cluster id. A Hello that arrives earlier
 * waits until then. The client needs the id to notice if a different cluster later runs at the same addresses.
 */
export class HandshakeHandler {
  readonly #deps: HandshakeHandlerDeps;
  #waitingHellos: WaitingHello[] = [];
  #formedCallbacks: (() => void)[] = [];

  constructor(deps: HandshakeHandlerDeps) {
    this.#deps = deps;
  }

  /** @throws EraftError ERAFT_BAD_REQUEST, ERAFT_VERSION, ERAFT_WRONG_CLUSTER */
  handle(body: Uint8Array, pending: PendingRequest): void {
    const { clock, cluster } = this.#deps;
    const hello = decodeHello(body);
    const { clusterId } = cluster.membership;
    if (clusterId === undefined)
      this.#waitingHellos.push({ hello, pending, deadline: clock.now() + FORMATION_WAIT_MS });
    else this.#sendWelcome(hello, pending, clusterId);
  }

  /**
   * While the cluster id is unknown, makes the meta group apply its committed entries now, because one of them may set
   * the id. Applying is normally deferred, to batch entries. Returns false if the id is known or there was nothing to
   * apply.
   */
  applyNowIfNotFormed(): boolean {
    const { cluster, metaReplica } = this.#deps;
    if (cluster.membership.clusterId !== undefined || !metaReplica.hasEntriesToApply) return false;
    metaReplica.applyNow();
    return true;
  }

  whenFormed(callback: () => void): void {
    this.#formedCallbacks.push(callback);
    this.tick();
  }

  /**
   * Once the cluster has an id, runs the `whenFormed` callbacks and responds to the waiting Hellos. Until then, rejects
   * the Hellos that have timed out. Called on each tick and after entries are applied.
   */
  tick(): void {
    if (this.#waitingHellos.length + this.#formedCallbacks.length === 0) return;
    const { clock, cluster } = this.#deps;
    const { clusterId } = cluster.membership;
    const isFormed = clusterId !== undefined;
    if (isFormed) for (const callback of this.#formedCallbacks.splice(0)) callback();
    const now = clock.now();
    const hellos = this.#waitingHellos;
    this.#waitingHellos = [];
    for (const waiting of hellos) {
      const { hello, pending, deadline } = waiting;
      if (!pending.requester.alive) continue;
      if (isFormed) this.#sendWelcomeOrReject(hello, pending, clusterId);
      else if (now < deadline) this.#waitingHellos.push(waiting);
      else
        pending.reject(
          new EraftError('ERAFT_UNAVAILABLE', `this cluster has not formed yet: ${this.#deps.leaders.noLeaderReason}`),
        );
    }
  }

  #sendWelcome(hello: Hello, pending: PendingRequest, clusterId: string): void {
    validateHello(hello, clusterId);
    pending.reply(welcomeFrame(this.#deps.cluster, clusterId, hello, this.#deps.inflightBatchesMax));
    // A direct client routes its own requests. Any other client is sent the leader's address.
    if ((hello.features & FEATURE.direct) === 0n) this.#deps.leaders.metaGroupHints.sendHintOnce(pending.requester);
    else this.#deps.router.markDirect(pending.requester);
  }

  #sendWelcomeOrReject(hello: Hello, pending: PendingRequest, clusterId: string): void {
    try {
      this.#sendWelcome(hello, pending, clusterId);
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      pending.reject(error);
    }
  }
}

/**
 * Checks that the client's protocol version and cluster id match this node.
 *
 * @throws EraftError ERAFT_VERSION, ERAFT_WRONG_CLUSTER
 */
function validateHello({ versionMin, versionMax, cluster: clientClusterId }: Hello, clusterId: string): void {
  if (versionMin > PROTOCOL_VERSION_MAX || versionMax < PROTOCOL_VERSION_MIN) {
    const range = `${versionMin} to ${versionMax}`;
    throw new EraftError(
      'ERAFT_VERSION',
      `the client supports protocol versions ${range}, but this node uses version ${PROTOCOL_VERSION_MAX}. Upgrade the older side`,
    );
  }
  if (clientClusterId !== undefined && clientClusterId !== clusterId) {
    throw new EraftError('ERAFT_WRONG_CLUSTER', `this node belongs to cluster ${clusterId}, not ${clientClusterId}`);
  }
}

function welcomeFrame(view: ClusterView, clusterId: string, hello: Hello, inflightBatchesMax: number): Uint8Array {
  const { nodeId, membership } = view;
  return encodeWelcome({
    version: Math.min(hello.versionMax, PROTOCOL_VERSION_MAX),
    features: hello.features & (FEATURE.direct | FEATURE.bundles),
    cluster: clusterId,
    node: nodeId,
    server: `eraft ${membership.build.version}`,
    keyBytesMax: LIMITS.keyBytesMax,
    valueBytesMax: LIMITS.valueBytesMax,
    frameBytesMax: LIMITS.clientFrameBytesMax,
    batchCommandsMax: LIMITS.batchCommandsMax,
    inflightBatchesMax,
  });
}
