// What both `eraft` and `eraft/client` export.

export type { JsonBytes, OwnedBytes } from '../base/bytes.js';
export {
  EraftError,
  type ErrorCode,
  type ErrorDetails,
  type ErrorExplanation,
  type NodeAddress,
  type Outcome,
} from '../base/errors.js';
export type { Compaction } from '../proto/compaction.js';
export type { BackupOptions, BackupStatus } from '../proto/continuous-backup.js';
export type { CostBudgets } from '../proto/cost-budgets.js';
export type { ReplicationFault } from '../proto/replication.js';
export type { BlockedSplit, ExceededLimit } from '../proto/splitting.js';
export type { TlsStatus } from '../tls/status.js';
export type {
  ChangeOptions,
  Cluster,
  ClusterEvent,
  Decommission,
  EventFilter,
  LeadOptions,
  NodeInfo,
  Rebuild,
  ReplicaCheck,
  ShardCheck,
  ShardInfo,
  ShardLayout,
  ShardOrigin,
  SplitLimits,
} from './admin/cluster.js';
export type {
  IssuedToken,
  Rights,
  TokenInfo,
  TokenTimes,
  User,
  UserLimits,
  Users,
  Whoami,
} from './admin/users.js';
export { codecs } from './codecs.js';
export type * from './key-value.js';
