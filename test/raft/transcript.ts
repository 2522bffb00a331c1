// The interpreter for the files in test/raft/transcripts. A transcript is a series of blocks. Each block has commands,
// a line `----`, and the expected output. A log entry is written as term/index.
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
import type { Health } from '../../ts/raft/index.js';
import { entryText, linksText, logText, messageText, progressText, stateText } from './describe.js';
import { Cluster, type ClusterOptions, type Disk, diskWith, type Event, type Member } from './harness.js';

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
    const rule = lines.indexOf('----');
    const head = rule < 0 ? lines : lines.slice(0, rule);
    blocks.push({
      head,
      commands: head.filter((l) => !l.startsWith('#')),
      expected: rule < 0 ? [] : lines.slice(rule + 1),
    });
  }
  return blocks;
}

/** Runs the transcript's commands and returns the transcript with their actual output. */
export function run(text: string): string {
  const story = new Story();
  const told = parse(text).map((block) => {
    const output = block.commands.flatMap((command) => story.do(command));
    const rule = block.commands.length === 0 || (output.length === 0 && block.expected.length === 0) ? [] : ['----'];
    return [...block.head, ...rule, ...output].join('\n');
  });
  return `${told.join('\n\n')}\n`;
}

class Story {
  #cluster: Cluster | null = null;
  #slow = false;
  #quiet = false;
  readonly #disks: { [id: number]: Disk } = {};
  #output: string[] = [];
  readonly #known = new Map<number, string>();

  do(command: string): string[] {
    this.#output = [];
    this.#quiet = false;
    for (const part of command.split(' + ')) {
      const [verb = '', ...words] = part.match(/"[^"]*"|\S+/g) ?? [];
      this.#run(verb, words, command);
    }
    if (this.#cluster !== null) this.#takeTurns(this.#cluster);
    return this.#output;
  }

  #run(verb: string, words: string[], command: string): void {
    if (verb === 'log') {
      this.#log(words);
      return;
    }
    if (verb === 'cluster') {
      this.#open(words);
      return;
    }
    const cluster = this.#cluster;
    assert.ok(cluster, `the cluster command must come before: ${command}`);
    const act = COMMANDS[verb];
    assert.ok(act, `unknown command: ${command}`);
    const id = Number(words[0]);
    this.#quiet = words.at(-1) === 'quiet';
    act({ cluster, id, words, tell: (...lines) => this.#output.push(...lines) });
  }

  #takeTurns(cluster: Cluster): void {
    for (const member of cluster.members.values()) {
      if (member.alive) cluster.turn(member.id);
      this.#tellChange(member);
    }
  }

  #log(words: string[]): void {
    const o = options(words.slice(1));
    const hardState = { term: Number(o.term ?? 0), vote: Number(o.vote ?? 0), commit: Number(o.commit ?? 0) };
    const terms = list(o.terms);
    this.#disks[Number(words[0])] = diskWith(terms, { ...hardState, term: Math.max(hardState.term, ...terms) });
  }

  #open(words: string[]): void {
    const o = options(words);
    this.#slow = o.disks === 'slow';
    const voters = list(o.voters);
    const leader = Number(o.leader ?? 0);
    if (leader > 0) this.#preset(voters, Number(o.term), Number(o.last));
    const cluster = new Cluster({
      ...configOf(o),
      voters,
      spare: list(o['non-members']),
      slowDisks: this.#slow,
      disks: this.#disks,
      onEvent: (e) => this.#tell(e),
    });
    if (leader > 0) cluster.elect(leader);
    this.#output = [];
    this.#cluster = cluster;
    for (const member of cluster.members.values()) this.#known.set(member.id, changeable(member));
  }

  /** Prepares the disks so that the next election is for `term` and its no-op entry has index `last`. */
  #preset(voters: number[], term: number, last: number): void {
    for (const id of voters) {
      const terms = new Array<number>(last - 1).fill(term - 1);
      this.#disks[id] ??= diskWith(terms, { term: term - 1, vote: 0, commit: last - 1 });
    }
  }

  #tell(e: Event): void {
    if (e.kind === 'send') {
      if (!this.#quiet) this.#output.push(messageText(e.message));
      return;
    }
    const { id, ready } = e;
    const { hardState } = ready;
    if (hardState !== null && !this.#quiet && this.#slow) {
      this.#output.push(`${id}: write term=${hardState.term} vote=${hardState.vote} commit=${hardState.commit}`);
    }
    if (e.records.length > 0 && !this.#quiet) this.#output.push(`${id}: append ${e.records.map(entryText).join(', ')}`);
    for (const { context, index } of ready.reads) this.#output.push(`${id}: read ${context} at ${index}`);
    for (const context of ready.readsLost) this.#output.push(`${id}: read ${context} aborted`);
    for (const to of ready.needSnapshot) this.#output.push(`${id}: needs a snapshot for ${to}`);
    if (ready.install !== null) this.#output.push(`${id}: install ${ready.install.term}/${ready.install.index}`);
  }

  /** Prints the replica's role, term and commit index if they changed since they were last printed. */
  #tellChange(member: Member): void {
    const now = changeable(member);
    if (this.#known.get(member.id) === now) return;
    this.#known.set(member.id, now);
    this.#output.push(`${member.id}: ${now}`);
  }
}

function changeable(member: Member): string {
  if (!member.alive) return 'crashed';
  const { role, term, leader, commit } = member.node;
  const whom = role === 'follower' ? (leader === 0 ? ' (no leader)' : ` of ${leader}`) : '';
  const applied = member.applied === commit ? '' : ` applied=${member.applied}`;
  return `${role}${whom} term=${term} commit=${commit}${applied}`;
}

interface Act {
  readonly cluster: Cluster;
  readonly id: number;
  readonly words: readonly string[];
  readonly tell: (...lines: string[]) => void;
}

/** The command handlers. After each command line, all replicas process their Readys. */
const COMMANDS: { readonly [verb: string]: (a: Act) => void } = {
  propose: ({ cluster, id, words, tell }) => {
    for (const word of words.slice(1)) {
      if (cluster.member(id).propose(word.replaceAll('"', '')) === 0) tell(`${id}: rejects ${word}`);
    }
  },
  members: ({ cluster, id, words, tell }) => {
    const { learners } = options(words.slice(2));
    const refusal = cluster.member(id).change({ voters: list(words[1]), learners: list(learners) });
    if (refusal !== null) tell(`${id}: rejects change: ${refusal}`);
  },
  campaign: ({ cluster, id }) => cluster.node(id).campaign(),
  tick: ({ cluster, id, words }) => cluster.tick(id, Number(words[1] ?? 1)),
  pause: ({ cluster, id }) => cluster.node(id).tick(true),
  read: ({ cluster, id, words, tell }) => {
    for (const word of words.slice(1)) {
      if (!cluster.node(id).readIndex(Number(word))) tell(`${id}: rejects read ${word}`);
    }
  },
  compact: ({ cluster, id, words }) => cluster.member(id).compact(Number(words[1])),
  'offer-snapshot': ({ cluster, id, words, tell }) => {
    const index = words[2] === undefined ? undefined : Number(words[2]);
    if (!cluster.member(id).offer(Number(words[1]), index)) tell(`${id}: snapshot is obsolete for ${words[1]}`);
  },
  inject: ({ cluster, words }) => {
    const [from, to] = link(words[0]);
    const { node } = cluster.member(from);
    const index = Number(words[2]);
    const term = Number(options(words.slice(3)).term ?? node.term);
    const point = { index, logTerm: node.termAt(index) || node.termAt(node.firstIndex - 1), commit: node.commit };
    const session =
      cluster
        .node(from)
        .progress()
        .filter((p) => p.id !== from)
        .findIndex((p) => p.id === to) + 1;
    cluster.member(to).step({ type: 'snapshot', from, to, term, session, compactionLimit: 0, round: 0, ...point });
    cluster.turn(to);
  },
  'snapshot-failed': ({ cluster, id, words }) => cluster.node(id).onSnapshotFailed(Number(words[1])),
  'install-failed': ({ cluster, id }) => cluster.member(id).failInstall(),
  unreachable: ({ cluster, id, words }) => cluster.node(id).onUnreachable(Number(words[1])),
  'lost-log': ({ cluster, id, words }) => cluster.node(id).onUnreachable(Number(words[1]), true),
  health: ({ cluster, id, words }) => cluster.node(id).setHealth(words[1] as Health),
  'step-down': ({ cluster, id }) => cluster.depose(id),
  'transfer-leadership': ({ cluster, id, tell }) => {
    if (!cluster.node(id).transferLeadership()) tell(`${id}: no eligible transferee`);
  },
  voting: ({ cluster, id, words }) => cluster.node(id).setVotingEnabled(words[1] === 'on'),
  deliver: ({ cluster, words }) => {
    const [from, to] = link(words[0]);
    cluster.deliver(from, to, words[1] === undefined ? undefined : Number(words[1]));
  },
  'deliver-newest': ({ cluster, words }) => {
    const [from, to] = link(words[0]);
    const newest = cluster.links.get(`${from}->${to}`)?.pop();
    assert.ok(newest, `no queued message from ${from} to ${to}`);
    cluster.member(to).step(newest);
    cluster.turn(to);
  },
  duplicate: ({ cluster, words }) => {
    const [from, to] = link(words[0]);
    for (const m of [...(cluster.links.get(`${from}->${to}`) ?? [])]) cluster.member(to).step(m);
    cluster.turn(to);
  },
  drop: ({ cluster, words, tell }) => {
    const [from, to] = link(words[0]);
    if (cluster.take(from, to, Number(words[1] ?? 1_000)).length === 0) tell('nothing was dropped');
  },
  durable: ({ cluster, id, words }) => cluster.complete(id, words[1] === undefined ? undefined : Number(words[1])),
  'durable-unreported': ({ cluster, id, words }) => cluster.member(id).complete(Number(words[1])),
  'notify-durable': ({ cluster, id, words }) => {
    cluster.member(id).report(Number(words[1] ?? 1));
    cluster.turn(id);
  },
  partition: ({ cluster, id, words }) => {
    for (const word of words.slice(1)) cluster.cut(id, Number(word));
  },
  heal: ({ cluster }) => cluster.heal(),
  crash: ({ cluster, id }) => cluster.member(id).crash(),
  restart: ({ cluster, id }) => cluster.member(id).restart(),
  stabilize: ({ cluster }) => cluster.settle(),
  state: ({ cluster, words, id, tell }) => {
    for (const member of cluster.members.values()) if (words.length === 0 || member.id === id) tell(stateText(member));
  },
  progress: ({ cluster, id, tell }) => {
    const node = cluster.node(id);
    tell(...node.progress().map(progressText), `compaction-limit=${node.compactionLimit} first=${node.firstIndex}`);
  },
  logs: ({ cluster, tell }) => tell(...[...cluster.members.values()].map(logText)),
  links: ({ cluster, tell }) => tell(...linksText(cluster)),
};

function options(words: readonly string[]): { [name: string]: string | undefined } {
  return Object.fromEntries(words.map((w) => w.split('=') as [string, string]));
}

function list(text: string | undefined): number[] {
  return (text ?? '')
    .split(',')
    .filter((w) => w !== '')
    .map(Number);
}

function link(text: string | undefined): [from: number, to: number] {
  const [from, to] = (text ?? '').split('->').map(Number);
  return [from ?? 0, to ?? 0];
}

function configOf(o: { [name: string]: string | undefined }): Partial<ClusterOptions> {
  const numbers = {
    electionTicks: o.election,
    heartbeatTicks: o.heartbeat,
    inflightMessagesMax: o.inflight,
    inflightBytesMax: o['inflight-bytes'],
    appendBytesMax: o['append-bytes'],
    uncommittedBytesMax: o.uncommitted,
    catchUpBytesPerTick: o['catch-up-per-tick'],
    catchUpBytesMax: o['catch-up'],
  };
  const given = Object.entries(numbers).filter(([, value]) => value !== undefined);
  return {
    ...Object.fromEntries(given.map(([name, value]) => [name, Number(value)])),
    preVote: o.prevote !== 'off',
    checkQuorum: o.checkquorum !== 'off',
    electionJitter: () => Number(o.jitter ?? 0),
  };
}
