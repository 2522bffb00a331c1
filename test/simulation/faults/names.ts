/**
 * The faults from which a simulation run picks at random. Packet loss, duplication, reordering, clock drift and
 * faults during a start are separate run options.
 */
export const FAULTS = [
  'crash', // one, several or all nodes lose power or are stopped
  'crash-when-busy', // a node loses power while it campaigns or installs a snapshot
  'restart-forwarder', // a follower forwards requests to the leader, and restarts before the responses arrive
  'lag-past-compaction', // a node is down while the others compact their logs
  'one-way-partition', // one direction of a link between two nodes is partitioned
  'isolate', // one node, often the leader, is partitioned from all others
  'partition', // the nodes are partitioned into two sets
  'clog', // one direction of a link is delayed
  'isolate-leaders', // successive leaders are isolated soon after their election
  'strand-leader', // messages to the leader are delayed, and messages from it are dropped
  'transfer-leadership', // a leadership transfer, possibly interrupted by a crash or a partition
  'flip-bits', // single bits flip in the frames from one node to another
  'reset', // a connection between two nodes breaks
  'client-partition', // clients are partitioned from a node
  'client-reset', // a client's connections break
  'pause', // a process is paused, often for longer than an election timeout
  'clock-jump', // a monotonic clock jumps forward
  'wall-clock', // one node's wall clock is set forward or back, or is corrected
  'slow-disk',
  'hung-disk',
  'failed-write', // a disk operation fails, which stops the node until it is restarted
  'short-write', // a disk write stores only part of its bytes
  'full-disk',
  'store-write', // writes to RocksDB fail a few times, or until the node stops
  'store-flush', // a RocksDB flush fails
  'bit-rot', // bits flip in a node's acknowledged log data, so the node must be replaced
  'rollback-data-dir', // a data directory is copied and later rolled back to the copy, so the node must be replaced
  'power-loss', // the power fails in the middle of a disk operation
  'wipe-disk', // a node's disk is replaced with an empty one, so the node is permanently lost
] as const;

/** Planned restarts. A run that has any other fault draws these independently. */
export const SHUTDOWN_FAULTS = [
  'shutdown', // a node transfers its leaderships, drains its listeners and stops
  'rolling-restart', // all nodes shut down and restart, one after the other
] as const;

/** Drawn independently too. On some or all disks, only the reserve is free, so writes that add data may be refused. */
export const SPACE_FAULTS = ['no-room'] as const;

/** Drawn independently too. A file of RocksDB is corrupt, so the node rebuilds its store from its peers. */
export const DAMAGE_FAULTS = ['store-damage'] as const;

/** Deliberate attacks and interventions, which are never drawn. Enable them with `--set faults=…`. */
export const OPT_IN_FAULTS = [
  'guess-session', // an attacker guesses a client's session id and writes into the session
  'force-snapshot', // a leader makes a follower install a snapshot, as when it rebuilds a diverged replica
] as const;

export type FaultName = (
  | typeof FAULTS
  | typeof SHUTDOWN_FAULTS
  | typeof SPACE_FAULTS
  | typeof DAMAGE_FAULTS
  | typeof OPT_IN_FAULTS
)[number];
