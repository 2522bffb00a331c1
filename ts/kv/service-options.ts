import type { EraftError } from '../base/errors.js';
import type { TlsContext } from '../tls/tls.js';
import type { UserOptions } from './access/user-handler.js';
import type { KvContext } from './context.js';
import type { HandshakeOptions } from './routing/handshake.js';
import type { NodeStatus } from './status/status.js';
import type { VitalSigns } from './status/vital-signs.js';

export interface KvServiceOptions
  extends Omit<KvContext, 'submit' | 'reroute' | 'hasLeader' | 'reject' | 'rejectNotLeader'>,
    HandshakeOptions {
  readonly users: UserOptions;
  /** The bootstrap id stored in the data directory. */
  readonly bootstrapId: string;
  /** The TLS configurations of all listeners. */
  readonly certificates: ReadonlySet<TlsContext>;
  /** Undefined in virtual time, where measurements of the real machine would break determinism. */
  readonly vitals: VitalSigns | undefined;
  /** The size of a WAL segment. */
  readonly segmentBytes: number;
  /** The maximum number of open read snapshots. */
  readonly readSnapshotsMax: number;
  /** The idle time after which a read snapshot is released. */
  readonly readSnapshotIdleMs: number;
  /** Called when the node's role or term in the meta group changes. */
  readonly onRoleChange: (role: NodeStatus['role'], term: number) => void;
  readonly onFailed: (error: EraftError) => void;
}
