// Each case feeds an invariant legal events and then an illegal one. Its name is a pattern that the violation must
// match.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError, type ErrorCode } from '../../ts/base/errors.js';
import { allocateWriteFrame, stampRequest, stampSession } from '../../ts/proto/command-batch.js';
import { encodeError } from '../../ts/proto/control-frames.js';
import { FRAME } from '../../ts/proto/frame.js';
import { encodeRaftFrame } from '../../ts/proto/peer-frames.js';
import { Configuration } from '../../ts/raft/configuration.js';
import type { Message } from '../../ts/raft/messages.js';
import { DiskImage, type Hard, type Head, type Recovered } from './disk-image.js';
import type { Holding } from './holding.js';
import type { Replica } from './replica.js';
import { Watch } from './watch.js';

interface Raft {
  role: string;
  term: number;
  commit: number;
  firstIndex: number;
  lastIndex: number;
  conf: Configuration;
}

interface Answers {
  progress(): [];
  termAt(index: number): number;
  readIndex(context: number): boolean;
  ready(): object;
}

const ALL = new Configuration({ voters: [1, 2, 3], outgoing: [], learners: [] });

/** A replica on its own node, whose state the test sets directly. */
class Fake {
  readonly id: number;
  readonly group = 1;
  readonly isGone = false;
  image = new DiskImage();
  lost: DiskImage | null = null;
  /** The reads that its Raft core reports as ready. */
  reads: { readonly context: number; readonly index: number }[] = [];
  readonly raft: Raft & Answers = {
    role: 'follower',
    term: 1,
    commit: 0,
    firstIndex: 1,
    lastIndex: 0,
    conf: ALL,
    progress: () => [],
    termAt: (index) => this.image.log[index - 1]?.term ?? 0,
    readIndex: () => true,
    ready: () => ({ reads: this.reads }),
  };
  readonly applier = { applied: 0, target: 0 };
  readonly core = { node: this.raft, applier: this.applier };
  readonly host = { membership: { clusterId: '' }, isRepairingLog: false };
  readonly node = {
    repairing: false,
    unaware: false,
    emptied: false,
    host: this.host,
    node: {},
    storage: null,
    failed: null,
    holdings: { all: [this], first: this, find: () => this },
  };

  constructor(id: number) {
    this.id = id;
  }

  get holding(): Holding {
    return this as unknown as Holding;
  }

  get machine(): Replica {
    return this.node as unknown as Replica;
  }
}

class Stage {
  readonly watch = new Watch();
  readonly fakes = [1, 2, 3].map((id) => new Fake(id));
  #ticket = 0;

  constructor() {
    this.watch.add(...this.fakes.map(({ machine }) => machine));
  }

  fake(id: number): Fake {
    const found = this.fakes[id - 1];
    if (found === undefined) throw new Error(`no fake replica has id ${id}`);
    return found;
  }

  /** Writes entries, given as `index/term[/crc]`, to the disks of the replicas `ids`. */
  write(
    ids: readonly number[],
    entries: readonly string[],
    durable = true,
    hard: Hard | null = null,
    batches: readonly string[] = [],
  ): void {
    for (const id of ids) {
      const { image, raft, holding } = this.fake(id);
      const submission = { ticket: ++this.#ticket, hard, heads: entries.map(headOf), batches };
      image.submit(submission);
      this.watch.onSubmit(holding, submission);
      if (durable) image.confirm(this.#ticket, this.#ticket);
      raft.lastIndex = image.log.length;
    }
  }

  set(id: number, raft: Partial<Raft>, applied?: number): void {
    const fake = this.fake(id);
    Object.assign(fake.raft, raft);
    if (applied !== undefined) Object.assign(fake.applier, { applied, target: applied });
    this.watch.touched(fake.machine);
    this.watch.check();
  }

  /** Sends batch 1 of session 7 on a connection, with the given request id. */
  ask(connection: object, request: number): void {
    const frame = allocateWriteFrame(0, 0);
    stampSession(frame, { id: 7, secret: new Uint8Array(8) }, 1, 0);
    stampRequest(frame, FRAME.write, request, 1_000);
    this.watch.asked(connection, frame);
  }

  refuse(connection: object, request: number, code: ErrorCode): void {
    this.watch.answered(connection, encodeError(new EraftError(code, 'no'), 1, request));
    this.watch.check();
  }

  send(message: Message): void {
    const frame = encodeRaftFrame([{ group: 1, message, recordBytes: 0 }]);
    this.watch.sent(this.fake(message.from).machine, frame);
    this.watch.check();
  }
}

/** Returns the recovered state of a log that ends with entry `lastIndex` of term 1. */
function recoveredUpTo(lastIndex: number): Recovered {
  const termRuns = Float64Array.of(1, 1);
  return { term: 0, vote: 0, commit: 0, lastIndex, termRuns, compactedIndex: 0, compactedTerm: 0 };
}

function headOf(text: string): Head {
  const [index = 0, term = 0, crc = 7] = text.split('/').map(Number);
  return { index, term, kind: 2, firstRevision: 0, count: 1, crc };
}

const reply = {
  session: 1,
  round: 0,
  hintIndex: 0,
  hintTerm: 0,
  granted: true,
  type: 'appendReply',
  health: 'well',
} as const;

const CASES: Readonly<Record<string, (s: Stage) => void>> = {
  ElectionSafety: (s) => {
    s.set(1, { role: 'leader', term: 2 });
    s.set(2, { role: 'leader', term: 3 });
    s.set(3, { role: 'leader', term: 2 });
  },
  GivenBack: (s) => {
    s.write([1, 2], ['1/1', '2/1']);
    s.set(1, { commit: 2 });
    const fake = s.fake(2);
    for (const given of [['2/1'], []]) {
      fake.lost = fake.image;
      fake.image = fake.lost.beginning(recoveredUpTo(1));
      fake.host.isRepairingLog = true;
      fake.node.repairing = true;
      s.watch.started(fake.holding, recoveredUpTo(1));
      s.set(2, {});
      s.write([2], given);
      fake.host.isRepairingLog = false;
      s.set(2, {});
    }
  },
  CommittedOnQuorum: (s) => {
    s.write([1, 2], ['1/1']);
    s.set(1, { commit: 1 });
    s.write([1], ['2/1']);
    s.write([2], ['2/1'], false);
    s.set(1, { commit: 2 });
  },
  CommittedImmutable: (s) => {
    s.write([1, 2], ['1/1']);
    s.set(1, { commit: 1 });
    s.write([3], ['1/2']);
    s.set(3, { commit: 1 });
  },
  LeaderCompleteness: (s) => {
    s.write([1, 2], ['1/1', '2/1']);
    s.set(1, { commit: 2 });
    s.write([3], ['1/1']);
    s.set(2, { role: 'leader', term: 2 });
    s.set(3, { role: 'leader', term: 3 });
  },
  'LogMatching: replica 2 writes a different': (s) => {
    s.write([1], ['1/1', '2/1']);
    s.write([2], ['1/1', '2/1/8']);
    s.watch.check();
  },
  'LogMatching: replica 1 writes entry 2 of term 1': (s) => {
    s.write([1], ['1/2', '2/1']);
    s.watch.check();
  },
  'NoTruncationOfCommitted: replica 3 overwrites': (s) => {
    s.write([1, 2, 3], ['1/1']);
    s.set(1, { commit: 1 });
    s.write([3], ['1/2']);
    s.watch.check();
  },
  'NoTruncationOfCommitted: replica 1 truncates': (s) => {
    s.write([1, 2, 3], ['1/1', '2/1']);
    s.set(1, { commit: 2 });
    s.write([1], ['1/1']);
    s.watch.check();
  },
  OwnTermCounting: (s) => {
    s.write([1, 2], ['1/1', '2/2']);
    s.set(1, { role: 'leader', term: 2 });
    s.set(1, { commit: 2 });
    s.set(1, { role: 'leader', term: 3 });
    s.write([1, 2], ['3/2']);
    s.set(1, { commit: 3 });
  },
  'StateMachineSafety: replica 1 applies entry 3, which is not committed': (s) => {
    s.write([1, 2], ['1/1', '2/1']);
    s.set(1, { commit: 1 }, 1);
    s.set(1, { commit: 2, lastIndex: 2 }, 2);
    s.write([3], ['1/1']);
    s.fake(3).raft.commit = 1;
    s.set(3, {}, 1);
    s.write([1, 2], ['3/1'], false);
    s.fake(1).applier.target = 3;
    s.set(1, {});
  },
  'Monotone: the commit index': (s) => {
    s.write([1, 2], ['1/1']);
    s.set(1, { commit: 1 });
    s.set(1, { commit: 0 });
  },
  'Monotone: the term': (s) => {
    s.set(1, { term: 3 });
    s.set(1, { term: 2 });
  },
  OrderOfMarks: (s) => {
    s.write([1, 2], ['1/1', '2/1']);
    s.set(1, { commit: 2, firstIndex: 2 }, 1);
    s.set(1, { firstIndex: 3 }, 1);
  },
  'OneVote: replica 1 sends vote': (s) => {
    s.write([1], [], false, { term: 2, vote: 1, commit: 0 });
    s.send({ type: 'preVote', from: 1, to: 2, term: 2, index: 0, logTerm: 0, isTransfer: false });
    s.send({ type: 'vote', from: 1, to: 2, term: 2, index: 0, logTerm: 0, isTransfer: false });
  },
  'OneVote: replica 1 votes for both 2 and 3': (s) => {
    s.write([1], [], true, { term: 2, vote: 2, commit: 0 });
    s.send({ type: 'voteReply', from: 1, to: 2, term: 2, granted: true });
    s.fake(1).image.durableHard = { term: 2, vote: 3, commit: 0 };
    s.send({ type: 'voteReply', from: 1, to: 3, term: 2, granted: true });
  },
  'PromisesKept: appendReply from 2': (s) => {
    s.write([2], ['1/1'], true, { term: 1, vote: 1, commit: 0 });
    s.send({ ...reply, from: 2, to: 1, term: 1, index: 1 });
    s.write([2], ['2/1'], false);
    s.send({ ...reply, from: 2, to: 1, term: 1, index: 2 });
  },
  'PromisesKept: appendReply from 3 to 1 in term 2 acknowledges entry 1 of term 1': (s) => {
    s.write([1], ['1/2'], true, { term: 2, vote: 1, commit: 0 });
    s.write([3], ['1/1'], true, { term: 2, vote: 1, commit: 0 });
    s.set(1, { role: 'leader', term: 2 });
    s.send({ ...reply, from: 3, to: 1, term: 2, index: 1 });
  },
  'EmptiedStaysOut: replica 1 sends vote': (s) => {
    s.write([1], [], true, { term: 2, vote: 1, commit: 0 });
    s.send({ type: 'vote', from: 1, to: 2, term: 2, index: 0, logTerm: 0, isTransfer: false });
    s.fake(1).node.emptied = true;
    s.send({ type: 'vote', from: 1, to: 2, term: 2, index: 0, logTerm: 0, isTransfer: false });
  },
  'OldCopyNoticed: replica 1 sends voteReply to 2': (s) => {
    s.fake(1).node.unaware = true;
    s.write([1], [], true, { term: 2, vote: 2, commit: 0 });
    s.send({ type: 'preVote', from: 1, to: 2, term: 2, index: 0, logTerm: 0, isTransfer: false });
    s.send({ type: 'voteReply', from: 1, to: 2, term: 2, granted: true });
  },
  'ReadsCurrent: replica 1 serves a read at index 1, but entry 2 was committed': (s) => {
    const { raft } = s.fake(1);
    s.write([1, 2], ['1/1', '2/1']);
    s.set(1, { commit: 1 });
    raft.readIndex(1);
    s.fake(1).reads = [{ context: 1, index: 1 }];
    s.set(2, { commit: 2 });
    raft.ready();
    s.watch.check();
    raft.readIndex(2);
    s.fake(1).reads = [{ context: 2, index: 1 }];
    raft.ready();
    s.watch.check();
  },
  'RefusalsKept: batch 1/7/1 was rejected with ERAFT_UNAVAILABLE': (s) => {
    const connections = [{}, {}] as const;
    s.ask(connections[0], 1);
    s.write([1], ['1/1'], true, null, ['7/1']);
    s.refuse(connections[0], 1, 'ERAFT_OUTCOME_UNKNOWN');
    s.ask(connections[1], 1);
    s.refuse(connections[1], 1, 'ERAFT_UNAVAILABLE'); // not checked: the batch was sent more than once
    s.ask(connections[0], 1);
    s.refuse(connections[0], 1, 'ERAFT_UNAVAILABLE');
    const other = new Stage();
    other.ask(connections[0], 1);
    other.refuse(connections[0], 1, 'ERAFT_UNAVAILABLE');
    other.write([1], ['1/1'], true, null, ['7/1']);
    other.watch.check();
  },
  OneCluster: (s) => {
    for (const [id, cluster] of [
      [1, ''],
      [1, 'a'],
      [2, 'a'],
      [2, 'b'],
    ] as const) {
      s.fake(id).host.membership.clusterId = cluster;
      s.set(id, {});
    }
  },
  'AnsweredAsAsked: a client receives a response to request 2': (s) => {
    const connections = [{}, {}] as const;
    s.ask(connections[0], 1);
    s.ask(connections[1], 2);
    s.refuse(connections[0], 1, 'ERAFT_UNAVAILABLE');
    s.refuse(connections[0], 2, 'ERAFT_UNAVAILABLE');
    s.watch.check();
  },
  RecoveredAsWritten: (s) => {
    s.write([1], ['1/1']);
    s.watch.started(s.fake(1).holding, null);
    s.watch.check();
  },
};

for (const [name, play] of Object.entries(CASES)) {
  test(`the checker detects a violation of ${name}`, () => {
    const stage = new Stage();
    assert.throws(() => play(stage), new RegExp(name));
  });
}
