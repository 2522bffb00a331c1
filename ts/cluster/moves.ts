// Turns a plan into placement commands. Only a few shards move at a time, and a started move runs to completion.

import type { ControlMessage, ShardDescriptor } from '../proto/group-words.js';
import { areSameNodes } from '../proto/placement.js';
import type { Choices } from './choices.js';
import { planPlacement } from './plan.js';
import type { PlanNode } from './plan-input.js';

const MOVES_MAX = 2;
/** A move that takes longer than this, such as one to a full disk, no longer counts toward the concurrency limit. */
const SLOW_MS = 600_000;

interface Move {
  readonly to: readonly number[];
  readonly since: number;
}

export class Moves {
  readonly #choices: Choices;
  /** The moves in progress, by group. They continue even if a later plan would prefer other nodes. */
  readonly #moving = new Map<number, Move>();

  constructor(choices: Choices) {
    this.#choices = choices;
  }

  forget(group: number): void {
    this.#moving.delete(group);
  }

  forgetAll(): void {
    this.#moving.clear();
  }

  /** Returns the commands to send to shard leaders now. Empty if the placement matches the plan. */
  next(nodes: readonly PlanNode[], shards: readonly ShardDescriptor[], replicas: number, at: number): ControlMessage[] {
    this.#end(nodes, shards);
    const asPlanned = shards.map(({ group, nodes: now, leader }) => {
      const pinned = this.#moving.get(group)?.to ?? this.#choices.pins.get(group) ?? null;
      return { group, nodes: now, leader, pinned, wantedLeader: this.#choices.leaders.get(group) };
    });
    const { placements, leaders } = planPlacement(nodes, asPlanned, replicas);
    this.#begin(placements, nodes, shards, at);
    const orders: ControlMessage[] = [];
    for (const { group, confIndex, learners, nodes: now } of shards) {
      // Learners without an active move are left over from an aborted move. Target the current nodes to remove them.
      const to = this.#moving.get(group)?.to ?? (learners.length > 0 ? now : undefined);
      if (to !== undefined) orders.push({ type: 'place', group, nodes: to, confIndex });
    }
    for (const [group, node] of leaders) if (!this.#moving.has(group)) orders.push({ type: 'lead', group, node });
    return orders;
  }

  /** Removes the moves that have completed, and those with a target node that is leaving the cluster. */
  #end(nodes: readonly PlanNode[], shards: readonly ShardDescriptor[]): void {
    for (const { group, nodes: now, learners } of shards) {
      if (learners.length === 0 && areSameNodes(now, this.#moving.get(group)?.to ?? [])) this.#moving.delete(group);
    }
    const stays = (id: number): boolean => nodes.some((node) => node.id === id && node.stays);
    for (const [group, { to }] of this.#moving) if (!to.every(stays)) this.#moving.delete(group);
  }

  #begin(
    placements: Iterable<readonly [number, readonly number[]]>,
    nodes: readonly PlanNode[],
    shards: readonly ShardDescriptor[],
    at: number,
  ): void {
    const isFit = (to: readonly number[]): boolean => nodes.every((node) => node.isFit || !to.includes(node.id));
    const isUnderWay = new Set(shards.filter(({ learners }) => learners.length > 0).map(({ group }) => group));
    // A shard without a leader cannot move.
    const isLed = new Set(shards.filter(({ leader }) => leader !== 0).map(({ group }) => group));
    const isInTime = (group: number, move: Move): boolean =>
      isLed.has(group) && at - move.since < SLOW_MS && isFit(move.to);
    for (const [group, to] of placements) {
      const inTime = [...this.#moving].filter(([other, move]) => isInTime(other, move));
      const isKnown = areSameNodes(to, this.#moving.get(group)?.to ?? []); // An active move keeps its start time.
      if (!isKnown && (inTime.length < MOVES_MAX || isUnderWay.has(group))) this.#moving.set(group, { to, since: at });
    }
  }
}
