import { EraftError } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import { decodeHello, encodeWelcome, FEATURE, type Hello } from '../../proto/control-frames.js';
import { PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN } from '../../proto/frame.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { KvContext } from '../context.js';
import type { Pending } from '../pending.js';

export interface GreetingOptions {
  readonly replica: ReplicaId;
  readonly version: string;
  /**
   * The maximum number of outstanding write frames, and separately of read frames, per connection. Sent in the Welcome
   * frame.
   */
  readonly inflightBatchesMax: number;
}

/** How long a Hello waits for the cluster to form. It is then rejected, so that the client can try another node. */
const PATIENCE_MS = 1_000;

interface Early {
  readonly hello: Hello;
  readonly pending: Pending;
  readonly until: number;
}

/**
 * Handles the client handshake. A Hello that arrives before the cluster has an id waits for it, because a client
 * without the id could not detect a different cluster at the same addresses later.
 */
export class Greetings {
  readonly #options: GreetingOptions;
  readonly #context: KvContext;
  readonly #onWelcome: (pending: Pending, hello: Hello) => void;
  readonly #whyNot: () => string;
  #early: Early[] = [];
  #waiting: (() => void)[] = [];

  /** @param notFormedReason - Explains why the cluster has not formed, for timeout errors. */
  constructor(
    options: GreetingOptions,
    context: KvContext,
    onWelcome: (pending: Pending, hello: Hello) => void,
    whyNot: () => string,
  ) {
    this.#options = options;
    this.#context = context;
    this.#onWelcome = onWelcome;
    this.#whyNot = whyNot;
  }

  /** @throws EraftError ERAFT_BAD_REQUEST, ERAFT_VERSION, ERAFT_WRONG_CLUSTER */
  take(body: Uint8Array, pending: Pending): void {
    const { clock, host } = this.#context;
    const hello = decodeHello(body);
    if (host.membership.clusterId === '') this.#early.push({ hello, pending, until: clock.now() + PATIENCE_MS });
    else this.#answer(hello, pending);
  }

  /**
   * Requests an apply while the cluster id is unknown, because the entry that sets it may already be committed. Returns
   * whether it requested one.
   */
  demandCluster(): boolean {
    const { membership, group } = this.#context.host;
    if (membership.clusterId !== '' || group.applier.isIdle) return false;
    group.applyNow();
    return true;
  }

  whenFormed(run: () => void): void {
    this.#waiting.push(run);
    this.sweep();
  }

  /** Responds to the waiting Hellos once the cluster has an id, and rejects those that have timed out. */
  sweep(): void {
    if (this.#early.length + this.#waiting.length === 0) return;
    const { clock, host } = this.#context;
    const known = host.membership.clusterId !== '';
    if (known) for (const run of this.#waiting.splice(0)) run();
    const now = clock.now();
    const early = this.#early;
    this.#early = [];
    for (const each of early) {
      const { hello, pending, until } = each;
      if (!pending.from.alive) continue;
      if (known) this.#answerLate(hello, pending);
      else if (now < until) this.#early.push(each);
      else
        this.#context.reject(
          pending,
          new EraftError('ERAFT_UNAVAILABLE', `this cluster has not formed yet: ${this.#whyNot()}`),
        );
    }
  }

  #answer(hello: Hello, pending: Pending): void {
    const { clusterId } = this.#context.host.membership;
    checkHello(hello, clusterId);
    pending.reply(welcomeFrame(this.#options, clusterId, hello));
    this.#onWelcome(pending, hello);
  }

  #answerLate(hello: Hello, pending: Pending): void {
    try {
      this.#answer(hello, pending);
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      this.#context.reject(pending, error);
    }
  }
}

/**
 * Checks that the client's protocol version and cluster id match this node.
 *
 * @throws EraftError ERAFT_VERSION, ERAFT_WRONG_CLUSTER
 */
function checkHello({ versionMin, versionMax, cluster }: Hello, clusterId: string): void {
  if (versionMin > PROTOCOL_VERSION_MAX || versionMax < PROTOCOL_VERSION_MIN) {
    const range = `${versionMin} to ${versionMax}`;
    throw new EraftError(
      'ERAFT_VERSION',
      `the client supports protocol versions ${range}, but this node uses version ${PROTOCOL_VERSION_MAX}. Upgrade the older side`,
    );
  }
  if (cluster !== '' && cluster !== clusterId) {
    throw new EraftError('ERAFT_WRONG_CLUSTER', `this node belongs to cluster ${clusterId}, not ${cluster}`);
  }
}

function welcomeFrame(options: GreetingOptions, cluster: string, hello: Hello): Uint8Array {
  const { replica, version, inflightBatchesMax } = options;
  return encodeWelcome({
    version: Math.min(hello.versionMax, PROTOCOL_VERSION_MAX),
    features: hello.features & FEATURE.direct,
    cluster,
    node: replica,
    server: `eraft ${version}`,
    keyBytesMax: LIMITS.keyBytesMax,
    valueBytesMax: LIMITS.valueBytesMax,
    frameBytesMax: LIMITS.clientFrameBytesMax,
    batchCommandsMax: LIMITS.batchCommandsMax,
    inflightBatchesMax,
  });
}
