// Carries the Raft core's ReadIndex rounds (ts/raft/read-only.ts) between nodes. A follower echoes a request, and the
// leader serves the confirmed reads, in the handler of the frame. Neither runs a turn, unless the follower cannot echo
// yet or the reads wait for an apply.

import type { Clock, Timer } from '../../base/clock.js';
import { encodeReadRounds, type GroupReadRound, READ_ROUNDS_PER_FRAME_MAX } from '../../proto/read-round-frames.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { ReadRoundMessage } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import type { ReadIndexResult } from '../../raft/read-only.js';
import type { Network } from '../../transport/network.js';

/** A round that went only to a quorum goes to the other voters after the longer of these two waits. */
const WAIT_ROUND_TRIPS = 4;
const WAIT_MS_MIN = 2;
/** The weight of a new sample in the estimate of the round-trip time, as in TCP (RFC 6298). */
const SAMPLE_WEIGHT = 1 / 8;

/** Combines the requests and replies of all groups into one frame per node. */
export class ReadRoundOutbox {
  readonly #network: Pick<Network, 'send'>;
  #queues: { readonly node: number; readonly rounds: GroupReadRound[] }[] = [];

  constructor(network: Pick<Network, 'send'>) {
    this.#network = network;
  }

  add(group: number, message: ReadRoundMessage): void {
    const node = nodeOf(message.to);
    const queue = this.#queues.find((each) => each.node === node && each.rounds.length < READ_ROUNDS_PER_FRAME_MAX);
    if (queue === undefined) this.#queues.push({ node, rounds: [{ group, message }] });
    else queue.rounds.push({ group, message });
  }

  /** Passes the frames to the network, and returns whether there were any. A leader repeats a request that is lost. */
  flush(): boolean {
    if (this.#queues.length === 0) return false;
    for (const { node, rounds } of this.#queues) this.#network.send(node, encodeReadRounds(rounds), /* tail */ []);
    this.#queues = [];
    return true;
  }
}

/** One timer for the unconfirmed rounds of all groups. A round that is confirmed in time does not cancel it. */
export class ReadRoundTimer {
  readonly #clock: Clock;
  readonly #watched = new Set<ReplicaReadRounds>();
  #timer: Timer | undefined;
  #dueAt = Number.POSITIVE_INFINITY;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Calls `rounds.onTimer` at `deadline`, or earlier. */
  watch(rounds: ReplicaReadRounds, deadline: number): void {
    this.#watched.add(rounds);
    if (this.#dueAt <= deadline) return;
    this.#timer?.cancel();
    this.#dueAt = deadline;
    this.#timer = this.#clock.after(Math.max(1, Math.ceil(deadline - this.#clock.now())), this.#onTimer);
  }

  stop(): void {
    this.#timer?.cancel();
  }

  readonly #onTimer = (): void => {
    this.#dueAt = Number.POSITIVE_INFINITY;
    const watched = [...this.#watched];
    this.#watched.clear();
    for (const rounds of watched) rounds.onTimer();
  };
}

interface ReplicaReadRoundsOptions {
  readonly groupId: number;
  readonly raft: RaftNode;
  readonly clock: Clock;
  readonly outbox: ReadRoundOutbox;
  readonly timer: ReadRoundTimer;
  readonly onResult: (result: ReadIndexResult) => void;
  /** Requests a turn in which `advance` is called. */
  readonly scheduleReplica: () => void;
}

interface SentRound {
  readonly round: number;
  readonly sentAt: number;
}

/** Sends one replica's rounds, reports their results, and asks all voters when a quorum is slow to reply. */
export class ReplicaReadRounds {
  readonly #options: ReplicaReadRoundsOptions;
  /** The latest round that was sent. Undefined once all rounds have ended. */
  #latest: SentRound | undefined;
  /** The unconfirmed round whose duration is being measured, and by whose deadline all voters are asked. */
  #timed: SentRound | undefined;
  #roundTripMs = 0;
  /** The callbacks of `confirmLeadership`, by the read's id (*context*). Only these reads have negative contexts. */
  readonly #callbacks = new Map<number, (isConfirmed: boolean) => void>();
  #lastContext = 0;

  constructor(options: ReplicaReadRoundsOptions) {
    this.#options = options;
  }

  /** Queues the requests that are due, and reports the reads that have ended. */
  advance(): void {
    this.#options.raft.sendReadRounds(this.#send);
    this.#reportResults();
  }

  /**
   * Calls `done` when a new round has ended, or at once if this replica does not lead. The round starts in the next
   * `advance`, but not before the leader has committed an entry in its term.
   */
  confirmLeadership(done: (isConfirmed: boolean) => void): void {
    if (this.#options.raft.readIndex(--this.#lastContext)) this.#callbacks.set(this.#lastContext, done);
    else done(false);
  }

  onReply(message: ReadRoundMessage): void {
    this.#options.raft.onReadRoundReply(message);
    this.#reportResults();
  }

  onTimer(): void {
    const { raft, clock, timer, scheduleReplica } = this.#options;
    if (this.#timed === undefined || !raft.asksOnlyQuorum) return;
    const deadline = this.#timed.sentAt + this.#waitMs();
    if (clock.now() < deadline) timer.watch(this, deadline);
    else {
      raft.askAllVoters();
      scheduleReplica();
    }
  }

  #waitMs(): number {
    return Math.max(WAIT_MS_MIN, WAIT_ROUND_TRIPS * this.#roundTripMs);
  }

  readonly #send = (message: ReadRoundMessage): void => {
    const { groupId, raft, clock, outbox, timer } = this.#options;
    outbox.add(groupId, message);
    if (message.round === this.#latest?.round) return;
    this.#latest = { round: message.round, sentAt: clock.now() };
    this.#timed ??= this.#latest;
    if (raft.asksOnlyQuorum) timer.watch(this, this.#timed.sentAt + this.#waitMs());
  };

  #reportResults(): void {
    const { raft, onResult } = this.#options;
    const results = raft.takeReadResults();
    if (results.length === 0) return;
    this.#updateRoundTrip();
    for (const result of results) {
      if (result.context >= 0) onResult(result);
      else {
        this.#callbacks.get(result.context)?.(result.index !== undefined);
        this.#callbacks.delete(result.context);
      }
    }
  }

  /** A sample counts as at most the present wait, so that one stall does not lengthen many later waits. */
  #updateRoundTrip(): void {
    const { raft, clock } = this.#options;
    const { oldestUnconfirmedRound } = raft;
    const timed = this.#timed;
    if (timed === undefined || (oldestUnconfirmedRound !== undefined && oldestUnconfirmedRound <= timed.round)) return;
    this.#roundTripMs += SAMPLE_WEIGHT * (Math.min(clock.now() - timed.sentAt, this.#waitMs()) - this.#roundTripMs);
    if (oldestUnconfirmedRound === undefined) this.#latest = undefined;
    this.#timed = this.#latest;
  }
}
