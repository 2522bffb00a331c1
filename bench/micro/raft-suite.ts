// Microbenchmarks of the Raft core alone, without disk, network or encoding. Every write is durable immediately.

import {
  type Append,
  type AppendReply,
  type Message,
  RaftNode,
  type ReadRoundMessage,
  type Ready,
} from '../../ts/raft/index.js';
import { BenchError } from '../lib/errors.js';
import { statelessSuite } from './suite.js';

const ENTRY_BYTES = 344; // The size of an entry with one put of 256 bytes.
const VOTERS = [1, 2, 3] as const;
const COMPACT_EVERY = 4_096;

function newRaftNode(id: number): RaftNode {
  const config = {
    id,
    electionTicks: 20,
    heartbeatTicks: 2,
    electionJitter: () => 0,
    inflightMessagesMax: 256,
    inflightBytesMax: 32 << 20,
    appendBytesMax: 1 << 20,
    uncommittedBytesMax: 64 << 20,
    catchUpBytesPerTick: 1 << 20,
    catchUpBytesMax: 1 << 30,
    noopEntryBytes: 56,
    preVote: false,
  };
  const hardState = { term: 0, vote: 0, commit: 0 };
  return new RaftNode(config, {
    hardState,
    compactedIndex: 0,
    compactedTerm: 0,
    termRuns: [],
    sizes: [],
    confs: [[0, { voters: VOTERS, outgoing: [], learners: [] }]],
    appliedIndex: 0,
  });
}

/** Processes every pending `Ready`, and returns the outgoing messages. */
function drainReady(raft: RaftNode): Message[] {
  const sent: Message[] = [];
  while (raft.hasReady()) {
    const ready: Ready = raft.ready();
    if (ready.persist !== null) raft.onDurable(ready.persist);
    sent.push(...ready.sendNow, ...ready.sendWhenDurable);
    raft.onApplied(ready.applyUpTo);
  }
  return sent;
}

function appendReplyFor(message: Append): AppendReply {
  return {
    type: 'appendReply',
    health: 'healthy',
    from: message.to,
    to: message.from,
    term: message.term,
    session: message.session,
    granted: true,
    index: message.last,
  };
}

/** Acknowledges the leader's appends until it sends no more messages. */
function acknowledgeAll(raft: RaftNode): void {
  for (let sent = drainReady(raft); sent.length > 0; sent = drainReady(raft)) {
    for (const message of sent) if (message.type === 'append') raft.step(appendReplyFor(message));
  }
}

function newLeader(): RaftNode {
  const raft = newRaftNode(1);
  raft.campaign();
  for (const message of drainReady(raft)) {
    if (message.type === 'vote')
      raft.step({ type: 'voteReply', from: message.to, to: 1, term: message.term, granted: true });
  }
  acknowledgeAll(raft);
  if (raft.role !== 'leader') throw new BenchError('the Raft node did not become the leader');
  return raft;
}

/**
 * Returns a step in which the leader proposes one entry, persists it, replicates it to two followers, commits it and
 * applies it.
 */
function leaderStep(raft: RaftNode): () => number {
  return () => {
    raft.propose(ENTRY_BYTES);
    acknowledgeAll(raft);
    if (raft.commit % COMPACT_EVERY === 0) raft.onCompacted(raft.commit);
    return raft.commit;
  };
}

/**
 * Returns a step in which the follower appends, persists and acknowledges one entry. The same append commits the
 * previous entry.
 */
function followerStep(raft: RaftNode): () => number {
  let index = 0;
  return () => {
    const entry = { index: index + 1, term: 1, bytes: ENTRY_BYTES };
    const logTerm = index === 0 ? 0 : 1;
    const position = { index, logTerm, entries: [entry], last: index + 1 };
    const leaderFields = { from: 1, to: 2, term: 1, session: 1, commit: index, compactionLimit: 0 };
    raft.step({ type: 'append', ...leaderFields, ...position });
    const sent = drainReady(raft).length;
    index += 1;
    if (index % COMPACT_EVERY === 0) raft.onCompacted(index - 1);
    return sent;
  };
}

/** Returns a step that runs one ReadIndex round, from the request to the replies that confirm it. */
function readStep(raft: RaftNode): () => number {
  let context = 0;
  let confirmed = 0;
  return () => {
    if (context !== confirmed) throw new BenchError('the previous ReadIndex round was not confirmed');
    context += 1;
    raft.readIndex(context);
    const requests: ReadRoundMessage[] = [];
    raft.sendReadRounds((request) => requests.push(request));
    for (const { from, to, term, session, commit, round } of requests)
      raft.onReadRoundReply({ type: 'readRoundReply', from: to, to: from, term, session, commit, round });
    confirmed += raft.takeReadResults().length;
    return confirmed;
  };
}

export const raftSuite = statelessSuite('raft', () => [
  { name: 'leader: replicate and commit an entry', unit: 'entry', unitsPerCall: 1, call: leaderStep(newLeader()) },
  {
    name: 'follower: append and acknowledge an entry',
    unit: 'entry',
    unitsPerCall: 1,
    call: followerStep(newRaftNode(2)),
  },
  { name: 'leader: confirm a ReadIndex round', unit: 'round', unitsPerCall: 1, call: readStep(newLeader()) },
]);
