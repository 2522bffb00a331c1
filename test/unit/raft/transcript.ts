// The interpreter for the files in test/unit/raft/transcripts. A transcript is a series of blocks. Each block has
// commands, a line `----`, and the expected output. A log entry is written as term/index.
//
// ```text
// Setup
//   log 1 terms=1,1,4 [term=4] [vote=0] [commit=0]   Sets the initial disk of replica 1. Must precede `cluster`.
//   cluster voters=1,2,3 [non-members=4,5] [leader=1 term=2 last=4] [disks=slow] [election=10] [heartbeat=1]
//           [jitter=0] [prevote=off] [checkquorum=off] [inflight=n] [inflight-bytes=n] [append-bytes=n]
//           [uncommitted=n] [catch-up=n] [catch-up-per-tick=n]
// Local events
//   propose 1 "x" ["y" ...]       Proposes entries of 100 bytes each.
//   members 1 1,2,4 [learners=5]  Starts a membership change. The joint configuration is left automatically.
//   read 1 7                      Requests a ReadIndex read with context 7.
//   tick 1 [n]                    Ticks n times.
//   pause 1                       Ticks once, as the first tick after a process pause.
//   campaign 1, step-down 1, transfer-leadership 1, voting 1 on|off, compact 1 5, crash 1, restart 1
//   health 1 <value>              Sets the disk health to a value of HEALTH.
//   unreachable 1 2               Reports to 1 that its connection to 2 was reset.
//   lost-log 1 2                  The same, and also reports that 2 has lost acknowledged entries.
// Snapshots
//   offer-snapshot 1 3 [index]    Reports to 1 that 3 has received its snapshot (default: at the applied index).
//   snapshot-failed 1 3           Reports to 1 that the transfer to 3 failed.
//   install-failed 3              Fails the pending install on 3.
//   inject 1->3 snapshot 7 [term=2]   Delivers a snapshot message as if it had been delayed.
// Network
//   deliver 1->2 [n], drop 1->2 [n]   Delivers or drops the n oldest messages (default: all).
//   deliver-newest 1->2           Delivers the newest message out of order.
//   duplicate 1->2                Delivers all messages and also keeps them queued.
//   partition 1 2 [3 ...], heal   Disconnects 1 from the listed replicas; restores all links.
// Disks (writes are instant unless disks=slow)
//   durable 1 [n]                 Completes the n oldest writes (default: all) and notifies the Raft core.
//   durable-unreported 1 n        Completes them without the notification.
//   notify-durable 1 [n]          Delivers the n oldest notifications (default: 1).
// Control and output
//   a + b                         Runs two commands in one turn.
//   stabilize [quiet]             Runs until nothing is pending. `quiet` omits messages and writes.
//   state [1], progress 1, logs, links   Print replica states, a leader's progress, logs and queued messages.
// ```

import assert from 'node:assert/strict';
import type { Health } from '../../../ts/raft/index.js';
import { formatEntry, formatLog, formatMessage, formatProgress, formatQueuedMessages, formatState } from './format.js';
import {
  type ClusterOptions,
  type Disk,
  diskWith,
  type ReplicaEvent,
  TestCluster,
  type TestReplica,
} from './harness.js';

/** One block of a transcript: its commands and their expected output. */
interface Block {
  readonly head: readonly string[]; // The comment and command lines, verbatim.
  readonly commands: readonly string[];
  readonly expected: readonly string[];
}

/** Splits a transcript into blocks, which are separated by empty lines. */
export function parse(text: string): Block[] {
  const blocks: Block[] = [];
  for (const part of text.trim().split(/\n{2,}/)) {
    const lines = part.split('\n');
    const separator = lines.indexOf('----');
    const head = separator < 0 ? lines : lines.slice(0, separator);
    blocks.push({
      head,
      commands: head.filter((l) => !l.startsWith('#')),
      expected: separator < 0 ? [] : lines.slice(separator + 1),
    });
  }
  return blocks;
}

/** Runs the transcript's commands and returns the transcript with their actual output. */
export function run(text: string): string {
  const interpreter = new Interpreter();
  const blocks = parse(text).map((block) => {
    const output = block.commands.flatMap((command) => interpreter.execute(command));
    const separator =
      block.commands.length === 0 || (output.length === 0 && block.expected.length === 0) ? [] : ['----'];
    return [...block.head, ...separator, ...output].join('\n');
  });
  return `${blocks.join('\n\n')}\n`;
}

class Interpreter {
  #cluster: TestCluster | null = null;
  #hasSlowDisks = false;
  #quiet = false;
  /** The initial disks, by replica id. */
  readonly #disks: { [id: number]: Disk } = {};
  #output: string[] = [];
  readonly #lastSummary = new Map<number, string>();

  execute(command: string): string[] {
    this.#output = [];
    this.#quiet = false;
    // Commands joined by `+` all run before any replica processes its Readys.
    for (const part of command.split(' + ')) {
      const [verb = '', ...args] = part.match(/"[^"]*"|\S+/g) ?? [];
      this.#runCommand(verb, args, command);
    }
    if (this.#cluster !== null) this.#runTurns(this.#cluster);
    return this.#output;
  }

  #runCommand(verb: string, args: string[], command: string): void {
    if (verb === 'log') {
      this.#presetLog(args);
      return;
    }
    if (verb === 'cluster') {
      this.#createCluster(args);
      return;
    }
    const cluster = this.#cluster;
    assert.ok(cluster, `the cluster command must come before: ${command}`);
    const handler = COMMANDS[verb];
    assert.ok(handler, `unknown command: ${command}`);
    const id = Number(args[0]);
    this.#quiet = args.at(-1) === 'quiet';
    handler({ cluster, id, args, print: (...lines) => this.#output.push(...lines) });
  }

  /** Gives each replica one turn, in which it processes its Raft core's output (its Readys). */
  #runTurns(cluster: TestCluster): void {
    for (const replica of cluster.replicas.values()) {
      if (replica.alive) cluster.turn(replica.id);
      this.#printStateChange(replica);
    }
  }

  #presetLog(args: string[]): void {
    const settings = parseOptions(args.slice(1));
    const hardState = {
      term: Number(settings.term ?? 0),
      vote: Number(settings.vote ?? 0),
      commit: Number(settings.commit ?? 0),
    };
    const terms = parseIds(settings.terms);
    this.#disks[Number(args[0])] = diskWith(terms, { ...hardState, term: Math.max(hardState.term, ...terms) });
  }

  #createCluster(args: string[]): void {
    const settings = parseOptions(args);
    this.#hasSlowDisks = settings.disks === 'slow';
    const voters = parseIds(settings.voters);
    const leader = Number(settings.leader ?? 0);
    if (leader > 0) this.#presetDisks(voters, Number(settings.term), Number(settings.last));
    const cluster = new TestCluster({
      ...parseClusterOptions(settings),
      voters,
      nonMembers: parseIds(settings['non-members']),
      slowDisks: this.#hasSlowDisks,
      disks: this.#disks,
      onEvent: (event) => this.#printEvent(event),
    });
    // The election is part of the setup, so its output is discarded.
    if (leader > 0) cluster.elect(leader);
    this.#output = [];
    this.#cluster = cluster;
    for (const replica of cluster.replicas.values()) this.#lastSummary.set(replica.id, stateSummary(replica));
  }

  /** Prepares the disks so that the next election is for `term` and its no-op entry has index `last`. */
  #presetDisks(voters: number[], term: number, last: number): void {
    for (const id of voters) {
      const terms = new Array<number>(last - 1).fill(term - 1);
      this.#disks[id] ??= diskWith(terms, { term: term - 1, vote: 0, commit: last - 1 });
    }
  }

  #printEvent(event: ReplicaEvent): void {
    if (event.kind === 'send') {
      if (!this.#quiet) this.#output.push(formatMessage(event.message));
      return;
    }
    if (event.kind === 'read') {
      const { context, index } = event.result;
      this.#output.push(`${event.id}: read ${context} ${index === undefined ? 'aborted' : `at ${index}`}`);
      return;
    }
    const { id, ready } = event;
    const { hardState } = ready;
    if (hardState !== null && !this.#quiet && this.#hasSlowDisks) {
      this.#output.push(`${id}: write term=${hardState.term} vote=${hardState.vote} commit=${hardState.commit}`);
    }
    if (event.records.length > 0 && !this.#quiet)
      this.#output.push(`${id}: append ${event.records.map(formatEntry).join(', ')}`);
    for (const to of ready.needSnapshot) this.#output.push(`${id}: needs a snapshot for ${to}`);
    if (ready.install !== null) this.#output.push(`${id}: install ${ready.install.term}/${ready.install.index}`);
  }

  /** Prints the replica's role, term and commit index if they changed since they were last printed. */
  #printStateChange(replica: TestReplica): void {
    const summary = stateSummary(replica);
    if (this.#lastSummary.get(replica.id) === summary) return;
    this.#lastSummary.set(replica.id, summary);
    this.#output.push(`${replica.id}: ${summary}`);
  }
}

function stateSummary(replica: TestReplica): string {
  if (!replica.alive) return 'crashed';
  const { role, term, leader, commit } = replica.raft;
  const leaderSuffix = role === 'follower' ? (leader === 0 ? ' (no leader)' : ` of ${leader}`) : '';
  const applied = replica.applied === commit ? '' : ` applied=${replica.applied}`;
  return `${role}${leaderSuffix} term=${term} commit=${commit}${applied}`;
}

interface CommandContext {
  readonly cluster: TestCluster;
  /** The first argument as a number. For most commands, it is the replica that acts. */
  readonly id: number;
  readonly args: readonly string[];
  readonly print: (...lines: string[]) => void;
}

/** The command handlers. After each command line, all replicas process their Readys. */
const COMMANDS: { readonly [verb: string]: (context: CommandContext) => void } = {
  propose: ({ cluster, id, args, print }) => {
    for (const arg of args.slice(1)) {
      // `propose` returns the new entry's index, or 0 if it rejects the proposal.
      if (cluster.replica(id).propose(arg.replaceAll('"', '')) === 0) print(`${id}: rejects ${arg}`);
    }
  },
  members: ({ cluster, id, args, print }) => {
    const { learners } = parseOptions(args.slice(2));
    const rejection = cluster.replica(id).changeMembers({ voters: parseIds(args[1]), learners: parseIds(learners) });
    if (rejection !== null) print(`${id}: rejects change: ${rejection}`);
  },
  campaign: ({ cluster, id }) => cluster.raft(id).campaign(),
  tick: ({ cluster, id, args }) => cluster.tick(id, Number(args[1] ?? 1)),
  pause: ({ cluster, id }) => cluster.raft(id).tick(/* afterPause */ true),
  read: ({ cluster, id, args, print }) => {
    for (const arg of args.slice(1)) {
      if (!cluster.raft(id).readIndex(Number(arg))) print(`${id}: rejects read ${arg}`);
    }
  },
  compact: ({ cluster, id, args }) => cluster.replica(id).compact(Number(args[1])),
  'offer-snapshot': ({ cluster, id, args, print }) => {
    const index = args[2] === undefined ? undefined : Number(args[2]);
    if (!cluster.replica(id).offerSnapshot(Number(args[1]), index)) print(`${id}: snapshot is obsolete for ${args[1]}`);
  },
  inject: ({ cluster, args }) => {
    const [from, to] = parseLink(args[0]);
    const { raft } = cluster.replica(from);
    const index = Number(args[2]);
    const term = Number(parseOptions(args.slice(3)).term ?? raft.term);
    const position = { index, logTerm: raft.termAt(index) || raft.termAt(raft.firstIndex - 1), commit: raft.commit };
    // The leader numbers a new replication session whenever it resets a follower's progress, and ignores replies from
    // other sessions. The first sessions are numbered from 1, in the order of the followers.
    const session =
      cluster
        .raft(from)
        .progress()
        .filter((p) => p.id !== from)
        .findIndex((p) => p.id === to) + 1;
    // The zero means that the message permits no log compaction.
    cluster.replica(to).step({ type: 'snapshot', from, to, term, session, compactionLimit: 0, ...position });
    cluster.turn(to);
  },
  'snapshot-failed': ({ cluster, id, args }) => cluster.raft(id).onSnapshotFailed(Number(args[1])),
  'install-failed': ({ cluster, id }) => cluster.replica(id).failInstall(),
  unreachable: ({ cluster, id, args }) => cluster.raft(id).onUnreachable(Number(args[1])),
  'lost-log': ({ cluster, id, args }) => cluster.raft(id).onPeerLostLog(Number(args[1])),
  health: ({ cluster, id, args }) => cluster.raft(id).setHealth(args[1] as Health),
  'step-down': ({ cluster, id }) => cluster.forceStepDown(id),
  'transfer-leadership': ({ cluster, id, print }) => {
    if (!cluster.raft(id).transferLeadership()) print(`${id}: no eligible transferee`);
  },
  // Allows or forbids the replica to vote in elections.
  voting: ({ cluster, id, args }) => cluster.raft(id).setVotingEnabled(args[1] === 'on'),
  deliver: ({ cluster, args }) => {
    const [from, to] = parseLink(args[0]);
    cluster.deliver(from, to, args[1] === undefined ? undefined : Number(args[1]));
  },
  'deliver-newest': ({ cluster, args }) => {
    const [from, to] = parseLink(args[0]);
    const newest = cluster.links.get(`${from}->${to}`)?.pop();
    assert.ok(newest, `no queued message from ${from} to ${to}`);
    cluster.replica(to).step(newest);
    cluster.turn(to);
  },
  duplicate: ({ cluster, args }) => {
    const [from, to] = parseLink(args[0]);
    for (const m of [...(cluster.links.get(`${from}->${to}`) ?? [])]) cluster.replica(to).step(m);
    cluster.turn(to);
  },
  drop: ({ cluster, args, print }) => {
    const [from, to] = parseLink(args[0]);
    const count = args[1] === undefined ? undefined : Number(args[1]);
    if (cluster.takeMessages(from, to, count).length === 0) print('nothing was dropped');
  },
  durable: ({ cluster, id, args }) => cluster.completeWrites(id, args[1] === undefined ? undefined : Number(args[1])),
  'durable-unreported': ({ cluster, id, args }) => cluster.replica(id).completeWrites(Number(args[1])),
  'notify-durable': ({ cluster, id, args }) => {
    cluster.replica(id).notifyDurable(Number(args[1] ?? 1));
    cluster.turn(id);
  },
  partition: ({ cluster, id, args }) => {
    for (const arg of args.slice(1)) cluster.partition(id, Number(arg));
  },
  heal: ({ cluster }) => cluster.heal(),
  crash: ({ cluster, id }) => cluster.replica(id).crash(),
  restart: ({ cluster, id }) => cluster.replica(id).restart(),
  stabilize: ({ cluster }) => cluster.stabilize(),
  state: ({ cluster, args, id, print }) => {
    for (const replica of cluster.replicas.values())
      if (args.length === 0 || replica.id === id) print(formatState(replica));
  },
  progress: ({ cluster, id, print }) => {
    const raft = cluster.raft(id);
    print(...raft.progress().map(formatProgress), `compaction-limit=${raft.compactionLimit} first=${raft.firstIndex}`);
  },
  logs: ({ cluster, print }) => print(...[...cluster.replicas.values()].map(formatLog)),
  links: ({ cluster, print }) => print(...formatQueuedMessages(cluster)),
};

function parseOptions(args: readonly string[]): { [name: string]: string | undefined } {
  return Object.fromEntries(args.map((w) => w.split('=') as [string, string]));
}

function parseIds(text: string | undefined): number[] {
  return (text ?? '')
    .split(',')
    .filter((w) => w !== '')
    .map(Number);
}

function parseLink(text: string | undefined): [from: number, to: number] {
  const [from, to] = (text ?? '').split('->').map(Number);
  return [from ?? 0, to ?? 0];
}

function parseClusterOptions(settings: { [name: string]: string | undefined }): Partial<ClusterOptions> {
  const numbers = {
    electionTicks: settings.election,
    heartbeatTicks: settings.heartbeat,
    inflightMessagesMax: settings.inflight,
    inflightBytesMax: settings['inflight-bytes'],
    appendBytesMax: settings['append-bytes'],
    uncommittedBytesMax: settings.uncommitted,
    // Throttles a lagging follower that the quorum does not need.
    catchUpBytesPerTick: settings['catch-up-per-tick'],
    // The leader retains the log for a follower that lags by at most this much.
    catchUpBytesMax: settings['catch-up'],
  };
  const specified = Object.entries(numbers).filter(([, value]) => value !== undefined);
  return {
    ...Object.fromEntries(specified.map(([name, value]) => [name, Number(value)])),
    preVote: settings.prevote !== 'off',
    checkQuorum: settings.checkquorum !== 'off',
    electionJitter: () => Number(settings.jitter ?? 0),
  };
}
