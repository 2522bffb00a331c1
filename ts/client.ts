/**
 * The network client only. It loads no native code, so it runs on every platform that Node.js supports.
 *
 * @module eraft/client
 */

export type { JsonBytes, OwnedBytes } from './base/bytes.js';
export {
  EraftError,
  type ErrorCode,
  type ErrorDetails,
  type ErrorExplanation,
  type NodeAddress,
  type Outcome,
} from './base/errors.js';
export type { TokenSource } from './base/token.js';
export type { TracedCall } from './base/tracing.js';
export type {
  ChangeOptions,
  Cluster,
  ClusterEvent,
  Configuration,
  Decommission,
  EventFilter,
  LeadOptions,
  NodeInfo,
  Rebuild,
  ReplicaCheck,
  ShardCheck,
  ShardInfo,
  ShardOrigin,
  SplitLimits,
} from './client/admin/cluster.js';
export type {
  IssuedToken,
  Rights,
  TokenInfo,
  TokenTimes,
  User,
  UserLimits,
  Users,
  Whoami,
} from './client/admin/users.js';
export { Client, type ClientEvents, type ClientOptions, type ClientState } from './client/client.js';
export { codecs } from './client/codecs.js';
export type * from './client/key-value.js';
export type { Compaction } from './proto/compaction.js';
export type { BackupOptions, BackupStatus } from './proto/continuous-backup.js';
export type { ReplicationFault } from './proto/replication.js';
export type { BlockedSplit, ExceededLimit } from './proto/splitting.js';
export type { ShardStatus } from './proto/status.js';
export type { ClientCerts, ClientTlsOptions, Pem } from './tls/options.js';
export type { TlsStatus } from './tls/status.js';
