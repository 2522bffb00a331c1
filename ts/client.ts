// The entry point `eraft/client`: the network client only. It loads no native code, so it runs on every platform that
// Node.js supports.
export { EraftError, type ErrorCode, type Outcome } from './base/errors.js';
export type { TracedCall } from './base/tracing.js';
export type { Cluster, Configuration, NodeInfo, ShardInfo, ShardOrigin, SplitLimits } from './client/admin/cluster.js';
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
export type * from './client/key-value.js';
export type { Compaction } from './proto/backup-frames.js';
export type { ClientTlsOptions } from './tls/options.js';
