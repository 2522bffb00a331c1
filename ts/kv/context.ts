import type { Clock, Random } from '../base/clock.js';
import type { EraftError } from '../base/errors.js';
import type { Logger } from '../base/logger.js';
import type { MultiRaft } from '../multiraft/multi-raft.js';
import type { NodeLimits } from '../multiraft/options.js';
import type { LogStore, StateMachine } from '../storage/index.js';
import type { TlsContext } from '../tls/tls.js';
import type { Network } from '../transport/network.js';
import type { InternalClient } from './internal-client.js';
import type { PendingRequest } from './pending-request.js';
import type { Requester } from './requester.js';
import type { Counters } from './status/metrics.js';

/** The dependencies that the components of the key-value service (service.ts) share. */
export interface KvContext {
  readonly multiRaft: MultiRaft;
  readonly log: LogStore;
  readonly stateMachine: StateMachine;
  readonly network: Network;
  /** The TLS configuration of the peer network. */
  readonly tls?: TlsContext | undefined;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly limits: NodeLimits;
  readonly counters: Counters;
  readonly client: InternalClient;
  /** Submits an encoded request to this node, as a client would. The response goes to `requester`. */
  submit(frame: Uint8Array, requester: Requester): void;
  /** Routes a request again after it has waited on this node, for example for a transaction's lock. */
  reroute(frame: Uint8Array, pending: PendingRequest): void;
  /** Returns whether this node knows the group's leader. */
  hasLeader(group: number): boolean;
  /** Responds with an error, and counts it in the metrics. */
  reject(pending: PendingRequest, error: EraftError): void;
  /**
   * Responds with ERAFT_NOT_LEADER, which means that the request had no effect. The error names the leader if it is
   * known.
   */
  rejectNotLeader(pending: PendingRequest): void;
}
