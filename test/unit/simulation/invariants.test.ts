// Checks that the simulator's invariants detect violations. Each case feeds the checker legal events from three fake
// replicas, and then an illegal one. The case's name is a regular expression that the violation's message must match.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError, type ErrorCode } from '../../../ts/base/errors.js';
import { allocateWriteFrame, stampRequest, stampSession } from '../../../ts/proto/command-batch.js';
import { encodeError } from '../../../ts/proto/connection-frames.js';
import { FRAME } from '../../../ts/proto/frame.js';
import { encodeRaftFrame } from '../../../ts/proto/peer-frames.js';
import { RaftConfiguration } from '../../../ts/raft/configuration.js';
import type { Message } from '../../../ts/raft/messages.js';
import { DiskImage, type EntryHeader, type HardState } from '../../simulation/disk-image.js';
import { InvariantChecker } from '../../simulation/invariant-checker.js';
import type { LogLossReport, SimulatedNode } from '../../simulation/node.js';
import type { TrackedReplica } from '../../simulation/tracked-replica.js';

interface RaftState {
  role: string;
  term: number;
  commit: number;
  firstIndex: number;
  lastIndex: number;
  conf: RaftConfiguration;
}

interface RaftMethods {
  progress(): [];
  termAt(index: number): number;
  readIndex(context: number): boolean;
  takeReadResults(): readonly object[];
}

const THREE_VOTERS = new RaftConfiguration({ voters: [1, 2, 3], outgoing: [], learners: [] });

/** A replica on its own node, whose state the test sets directly. */
class FakeReplica {
  readonly id: number;
  readonly group = 1;
  readonly isRemoved = false;
  hasUsableLease = false;
  /** The checker's model of the replica's disk. */
  image = new DiskImage();
  /** The linearizable reads that the fake Raft core reports next. `context` identifies the read. */
  reads: { readonly context: number; readonly index: number }[] = [];
  readonly raft: RaftState & RaftMethods = {
    role: 'follower',
    term: 1,
    commit: 0,
    firstIndex: 1,
    lastIndex: 0,
    conf: THREE_VOTERS,
    progress: () => [],
    termAt: (index) => this.image.log[index - 1]?.term ?? 0,
    readIndex: () => true,
    takeReadResults: () => this.reads,
  };
  /** `target` is the index up to which the replica has been told to apply entries. */
  readonly applier = { applied: 0, target: 0 };
  readonly runningReplica = {
    inspect: () => this,
    conf: {},
    level: { number: 1 },
    damage: { state: { kind: 'intact' } },
  };
  readonly multiRaft = { membership: { clusterId: '' } };
  readonly node = {
    id: 0,
    bitRot: '',
    wasRolledBack: false,
    hasLostIncarnation: false,
    hasDetectedRollback: false,
    wiped: false,
    multiRaft: this.multiRaft,
    kvNode: {},
    storage: null,
    failure: null,
    storeCondition: { hasDamagedFile: false },
    tracker: { all: [this], meta: this, find: () => this },
  };

  constructor(id: number) {
    this.id = id;
    this.node.id = id;
  }

  get replica(): TrackedReplica {
    return this as unknown as TrackedReplica;
  }

  get simulatedNode(): SimulatedNode {
    return this.node as unknown as SimulatedNode;
  }
}

class Fixture {
  readonly checker = new InvariantChecker();
  readonly fakes = [1, 2, 3].map((id) => new FakeReplica(id));
  #walSequence = 0;

  constructor() {
    this.checker.addNodes(...this.fakes.map(({ simulatedNode }) => simulatedNode));
  }

  fake(id: number): FakeReplica {
    const found = this.fakes[id - 1];
    if (found === undefined) throw new Error(`no fake replica has id ${id}`);
    return found;
  }

  /**
   * Writes entries, given as `index/term` or `index/term/checksum`, to the disks of the replicas `ids`. The write stays
   * pending if `durable` is false. `batches` lists the client write batches in the entries, each as `session/sequence`:
   * the client's session id and the batch's number in that session.
   */
  write(
    ids: readonly number[],
    entries: readonly string[],
    durable = true,
    hardState: HardState | null = null,
    batches: readonly string[] = [],
  ): void {
    for (const id of ids) {
      const { image, raft, replica } = this.fake(id);
      const submission = { walSequence: ++this.#walSequence, hardState, headers: entries.map(parseHeader), batches };
      image.submit(submission);
      this.checker.onSubmit(replica, submission);
      if (durable) image.markDurable(this.#walSequence, this.#walSequence);
      raft.lastIndex = image.log.length;
    }
  }

  /** Changes a replica's Raft state and optionally its applied index, and then runs the checks. */
  updateAndCheck(id: number, raft: Partial<RaftState>, applied?: number): void {
    const fake = this.fake(id);
    Object.assign(fake.raft, raft);
    if (applied !== undefined) Object.assign(fake.applier, { applied, target: applied });
    this.checker.onActivity(fake.simulatedNode);
    this.checker.check();
  }

  /** Sends a write request with the given id on a connection. It always carries batch 1 of client session 7. */
  sendWrite(connection: object, requestId: number): void {
    const frame = allocateWriteFrame(/* headerCount */ 0, /* dataBytes */ 0);
    stampSession(frame, { id: 7, secret: new Uint8Array(8) }, /* sequence */ 1, /* acknowledged */ 0);
    stampRequest(frame, FRAME.write, requestId, /* deadlineMs */ 1_000);
    this.checker.onRequest(connection, frame);
  }

  rejectWrite(connection: object, requestId: number, code: ErrorCode): void {
    this.checker.onResponse(connection, encodeError(new EraftError(code, 'no'), /* group */ 1, requestId));
    this.checker.check();
  }

  reportLogLost(id: number, kind: LogLossReport['kind'], changedFiles: readonly string[] = []): void {
    this.checker.onLogLost(this.fake(id).simulatedNode, { kind, reason: 'the reason', changedFiles });
    this.checker.check();
  }

  start(id: number): void {
    this.checker.onStarted(this.fake(id).simulatedNode);
    this.checker.check();
  }

  send(message: Message): void {
    const frame = encodeRaftFrame([{ group: 1, message, recordBytes: 0 }]);
    this.checker.onSend(this.fake(message.from).simulatedNode, frame);
    this.checker.check();
  }
}

function parseHeader(text: string): EntryHeader {
  const [index = 0, term = 0, crc = 7] = text.split('/').map(Number);
  // Kind 2 is an entry with client commands.
  return { index, term, kind: 2, firstRevision: 0, count: 1, crc };
}

const APPEND_REPLY = {
  session: 1,
  round: 0,
  granted: true,
  type: 'appendReply',
  health: 'healthy',
} as const;

const CASES: Readonly<Record<string, (fixture: Fixture) => void>> = {
  ElectionSafety: (fixture) => {
    fixture.updateAndCheck(1, { role: 'leader', term: 2 });
    fixture.updateAndCheck(2, { role: 'leader', term: 3 });
    fixture.updateAndCheck(3, { role: 'leader', term: 2 });
  },
  'NoFalseLogLoss: node 3 .*start-refused': (fixture) => {
    fixture.fake(1).node.bitRot = 'frame 1';
    fixture.fake(2).node.wasRolledBack = true;
    for (const id of [1, 2, 3]) fixture.reportLogLost(id, 'start-refused');
  },
  'NoFalseLogLoss: node 2 .*rollback-detected': (fixture) => {
    fixture.fake(1).node.wasRolledBack = true;
    for (const id of [1, 2]) fixture.reportLogLost(id, 'rollback-detected');
  },
  'NoFalseLogLoss: node 2 .*failed': (fixture) => {
    fixture.fake(1).node.wasRolledBack = true;
    fixture.fake(2).node.wiped = true;
    for (const id of [1, 2]) fixture.reportLogLost(id, 'failed');
  },
  'LogLossIsFinal: node 2 starts': (fixture) => {
    for (const id of [1, 2]) fixture.fake(id).node.wasRolledBack = true;
    fixture.reportLogLost(1, 'rollback-detected');
    fixture.start(1);
    fixture.reportLogLost(2, 'failed');
    fixture.start(2);
  },
  'LogLossIsFinal: the refused start of node 1 changes /data/log/1.log': (fixture) => {
    fixture.fake(1).node.bitRot = 'frame 1';
    fixture.reportLogLost(1, 'start-refused', ['/data/lock']);
    fixture.reportLogLost(1, 'start-refused', ['/data/log/1.log']);
  },
  'LogLossIsFinal: the refused start of node 1 changes /data/incarnations': (fixture) => {
    fixture.fake(1).node.wasRolledBack = true;
    fixture.reportLogLost(1, 'start-refused', ['/data/lock']);
    fixture.reportLogLost(1, 'start-refused', ['/data/incarnations']);
  },
  CommittedOnQuorum: (fixture) => {
    fixture.write([1, 2], ['1/1']);
    fixture.updateAndCheck(1, { commit: 1 });
    fixture.write([1], ['2/1']);
    fixture.write([2], ['2/1'], /* durable */ false);
    fixture.updateAndCheck(1, { commit: 2 });
  },
  CommittedImmutable: (fixture) => {
    fixture.write([1, 2], ['1/1']);
    fixture.updateAndCheck(1, { commit: 1 });
    fixture.write([3], ['1/2']);
    fixture.updateAndCheck(3, { commit: 1 });
  },
  LeaderCompleteness: (fixture) => {
    fixture.write([1, 2], ['1/1', '2/1']);
    fixture.updateAndCheck(1, { commit: 2 });
    fixture.write([3], ['1/1']);
    fixture.updateAndCheck(2, { role: 'leader', term: 2 });
    fixture.updateAndCheck(3, { role: 'leader', term: 3 });
  },
  'LogMatching: replica 2 writes a different': (fixture) => {
    fixture.write([1], ['1/1', '2/1']);
    fixture.write([2], ['1/1', '2/1/8']);
    fixture.checker.check();
  },
  'LogMatching: replica 1 writes entry 2 of term 1': (fixture) => {
    fixture.write([1], ['1/2', '2/1']);
    fixture.checker.check();
  },
  'NoTruncationOfCommitted: replica 3 overwrites': (fixture) => {
    fixture.write([1, 2, 3], ['1/1']);
    fixture.updateAndCheck(1, { commit: 1 });
    fixture.write([3], ['1/2']);
    fixture.checker.check();
  },
  'NoTruncationOfCommitted: replica 1 truncates': (fixture) => {
    fixture.write([1, 2, 3], ['1/1', '2/1']);
    fixture.updateAndCheck(1, { commit: 2 });
    fixture.write([1], ['1/1']);
    fixture.checker.check();
  },
  CommitsOwnTerm: (fixture) => {
    fixture.write([1, 2], ['1/1', '2/2']);
    fixture.updateAndCheck(1, { role: 'leader', term: 2 });
    fixture.updateAndCheck(1, { commit: 2 });
    fixture.updateAndCheck(1, { role: 'leader', term: 3 });
    fixture.write([1, 2], ['3/2']);
    fixture.updateAndCheck(1, { commit: 3 });
  },
  'StateMachineSafety: replica 1 applies entry 3, which is not committed': (fixture) => {
    fixture.write([1, 2], ['1/1', '2/1']);
    fixture.updateAndCheck(1, { commit: 1 }, /* applied */ 1);
    fixture.updateAndCheck(1, { commit: 2, lastIndex: 2 }, /* applied */ 2);
    fixture.write([3], ['1/1']);
    fixture.fake(3).raft.commit = 1;
    fixture.updateAndCheck(3, {}, /* applied */ 1);
    fixture.write([1, 2], ['3/1'], /* durable */ false);
    fixture.fake(1).applier.target = 3;
    fixture.updateAndCheck(1, {});
  },
  'Monotone: the commit index': (fixture) => {
    fixture.write([1, 2], ['1/1']);
    fixture.updateAndCheck(1, { commit: 1 });
    fixture.updateAndCheck(1, { commit: 0 });
  },
  'Monotone: the term': (fixture) => {
    fixture.updateAndCheck(1, { term: 3 });
    fixture.updateAndCheck(1, { term: 2 });
  },
  IndexOrder: (fixture) => {
    fixture.write([1, 2], ['1/1', '2/1']);
    fixture.updateAndCheck(1, { commit: 2, firstIndex: 2 }, /* applied */ 1);
    fixture.updateAndCheck(1, { firstIndex: 3 }, /* applied */ 1);
  },
  'OneVote: replica 1 sends vote': (fixture) => {
    fixture.write([1], [], /* durable */ false, { term: 2, vote: 1, commit: 0 });
    fixture.send({ type: 'preVote', from: 1, to: 2, term: 2, index: 0, logTerm: 0, isTransfer: false });
    fixture.send({ type: 'vote', from: 1, to: 2, term: 2, index: 0, logTerm: 0, isTransfer: false });
  },
  'OneVote: replica 1 votes for both 2 and 3': (fixture) => {
    fixture.write([1], [], /* durable */ true, { term: 2, vote: 2, commit: 0 });
    fixture.send({ type: 'voteReply', from: 1, to: 2, term: 2, granted: true });
    fixture.fake(1).image.durableHardState = { term: 2, vote: 3, commit: 0 };
    fixture.send({ type: 'voteReply', from: 1, to: 3, term: 2, granted: true });
  },
  'AckIsDurable: appendReply from 2': (fixture) => {
    fixture.write([2], ['1/1'], /* durable */ true, { term: 1, vote: 1, commit: 0 });
    fixture.send({ ...APPEND_REPLY, from: 2, to: 1, term: 1, index: 1 });
    fixture.write([2], ['2/1'], /* durable */ false);
    fixture.send({ ...APPEND_REPLY, from: 2, to: 1, term: 1, index: 2 });
  },
  'AckIsDurable: appendReply from 3 to 1 in term 2 acknowledges entry 1 of term 1': (fixture) => {
    fixture.write([1], ['1/2'], /* durable */ true, { term: 2, vote: 1, commit: 0 });
    fixture.write([3], ['1/1'], /* durable */ true, { term: 2, vote: 1, commit: 0 });
    fixture.updateAndCheck(1, { role: 'leader', term: 2 });
    fixture.send({ ...APPEND_REPLY, from: 3, to: 1, term: 2, index: 1 });
  },
  'WipedNodeIsSilent: replica 1 sends vote': (fixture) => {
    fixture.write([1], [], /* durable */ true, { term: 2, vote: 1, commit: 0 });
    fixture.send({ type: 'vote', from: 1, to: 2, term: 2, index: 0, logTerm: 0, isTransfer: false });
    fixture.fake(1).node.wiped = true;
    fixture.send({ type: 'vote', from: 1, to: 2, term: 2, index: 0, logTerm: 0, isTransfer: false });
  },
  'RollbackDetected: replica 1 sends voteReply to 2 before': (fixture) => {
    fixture.fake(1).node.hasLostIncarnation = true;
    fixture.write([1], [], /* durable */ true, { term: 2, vote: 2, commit: 0 });
    fixture.send({ type: 'preVote', from: 1, to: 2, term: 2, index: 0, logTerm: 0, isTransfer: false });
    fixture.send({ type: 'voteReply', from: 1, to: 2, term: 2, granted: true });
  },
  'RollbackDetected: replica 1 sends preVote to 3 after': (fixture) => {
    const preVote = { type: 'preVote', from: 1, term: 2, index: 0, logTerm: 0, isTransfer: false } as const;
    fixture.send({ ...preVote, to: 2 });
    fixture.fake(1).node.hasDetectedRollback = true;
    fixture.send({ ...preVote, to: 3 });
  },
  'ReadIndexCurrent: replica 1 serves a read at index 1, but entry 2 was committed': (fixture) => {
    const { raft } = fixture.fake(1);
    fixture.write([1, 2], ['1/1', '2/1']);
    fixture.updateAndCheck(1, { commit: 1 });
    raft.readIndex(1);
    fixture.fake(1).reads = [{ context: 1, index: 1 }];
    fixture.updateAndCheck(2, { commit: 2 });
    raft.takeReadResults();
    fixture.checker.check();
    raft.readIndex(2);
    fixture.fake(1).reads = [{ context: 2, index: 1 }];
    raft.takeReadResults();
    fixture.checker.check();
  },
  'RejectedNotApplied: batch 1/7/1 was rejected with ERAFT_UNAVAILABLE': (fixture) => {
    // The batch's id in the message is group/session/sequence.
    const connection = {};
    fixture.sendWrite(connection, 1);
    fixture.rejectWrite(connection, 1, 'ERAFT_UNAVAILABLE');
    fixture.write([1], ['1/1'], /* durable */ true, /* hardState */ null, ['7/1']);
    fixture.checker.check();
  },
  OneCluster: (fixture) => {
    for (const [id, clusterId] of [
      [1, ''],
      [1, 'a'],
      [2, 'a'],
      [2, 'b'],
    ] as const) {
      fixture.fake(id).multiRaft.membership.clusterId = clusterId;
      fixture.updateAndCheck(id, {});
    }
  },
  'ResponseMatchesRequest: a client receives a response to request 2': (fixture) => {
    const connections = [{}, {}] as const;
    fixture.sendWrite(connections[0], 1);
    fixture.sendWrite(connections[1], 2);
    fixture.rejectWrite(connections[0], 1, 'ERAFT_UNAVAILABLE');
    fixture.rejectWrite(connections[0], 2, 'ERAFT_UNAVAILABLE');
    fixture.checker.check();
  },
  'LeaseHolderComplete: replica 3': (fixture) => {
    fixture.write([1, 2], ['1/1']);
    for (const id of [2, 3]) fixture.fake(id).hasUsableLease = true;
    fixture.updateAndCheck(1, { commit: 1 });
  },
  RecoveredAsWritten: (fixture) => {
    fixture.write([1], ['1/1']);
    fixture.checker.onRecovered(fixture.fake(1).replica, null);
    fixture.checker.check();
  },
};

for (const [name, scenario] of Object.entries(CASES)) {
  test(`the checker detects a violation of ${name}`, () => {
    const fixture = new Fixture();
    assert.throws(() => scenario(fixture), new RegExp(name));
  });
}

test('a logged batch may be rejected with an unknown outcome, and as not applied once it was sent again', () => {
  const fixture = new Fixture();
  const connections = [{}, {}] as const;
  assert.doesNotThrow(() => {
    fixture.sendWrite(connections[0], 1);
    fixture.write([1], ['1/1'], /* durable */ true, /* hardState */ null, ['7/1']);
    fixture.rejectWrite(connections[0], 1, 'ERAFT_OUTCOME_UNKNOWN');
    fixture.sendWrite(connections[1], 1);
    fixture.rejectWrite(connections[1], 1, 'ERAFT_UNAVAILABLE');
    fixture.sendWrite(connections[0], 1);
    fixture.rejectWrite(connections[0], 1, 'ERAFT_UNAVAILABLE');
  });
});
