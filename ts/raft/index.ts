// The Raft core: the protocol of one replica as a deterministic state machine.
//
// Inputs are method calls on RaftNode, such as step(), tick(), propose(), readIndex() and onDurable(). The output is
// one Ready per event-loop turn, apart from read rounds, and the same inputs always produce the same output. The core
// has no clock, randomness, promises or logging, and never sees entry payloads or encoded messages. From other
// directories it imports only assertions; logic that needs a timer belongs in ts/multiraft.
//
// Comments cite numbered safety rules, which are in docs/internals/safety-rules.md. The tests and transcripts that they
// name without a full path are in test/unit/raft.
//
// - raft-node.ts: role transitions and message dispatch. Start here, then read test/unit/raft/transcripts/election.txt.
// - ready.ts: the output.
// - hard-state.ts: the term and vote, and their durability.
// - raft-log.ts: the log, as the index, term and size of each entry.
// - candidate.ts: the election timer and vote counting.
// - term-rules.ts: the handling of messages from other terms.
// - leader.ts: commit, configuration changes and messages to followers.
// - progress.ts: the leader's view of each follower.
// - catch-up-limiter.ts: the rate limit for a lagging follower that the quorum does not need.
// - follower.ts: validating and handling the leader's messages.
// - read-only.ts: ReadIndex rounds.
// - check-quorum.ts, transfer.ts: check-quorum and leadership transfer.
// - configuration.ts: quorums, membership and joint consensus.

export { InvariantError } from '../base/invariant.js';
export type { InitialState, RaftConfig } from './config.js';
export { type Members, RaftConfiguration } from './configuration.js';
export type { ConfChangeRejection } from './leader.js';
export type {
  Append,
  AppendAccepted,
  AppendReply,
  HardState,
  Health,
  Heartbeat,
  HeartbeatReply,
  LeaderMessage,
  LogEntry,
  Message,
  ReadRoundMessage,
  ReplicaId,
  SnapshotMessage,
  TimeoutNow,
  VoteReply,
  VoteRequest,
} from './messages.js';
export { type ConfState, HEALTH } from './messages.js';
export type { ProgressState, ProgressStatus } from './progress.js';
export { RaftNode } from './raft-node.js';
export { heartbeatOf, type ReadIndexResult } from './read-only.js';
export type { PersistMarker, ProposeResult, Ready, Role, SnapshotPosition } from './ready.js';
