// Helpers that change the membership of a simulated cluster.
import assert from 'node:assert/strict';
import { BUILD } from '../../../ts/base/version.js';
import { toJoinResult } from '../../../ts/embed/joining.js';
import type { JoinResult, JoinRequest } from '../../../ts/kv/replica.js';
import type { MembersReply, MembersRequest } from '../../../ts/proto/members.js';
import { codeOf, membersFrame } from './frames.js';
import type { Asker, Simulation } from './simulation.js';

/**
 * Sends a membership request to the current leader, and retries until it succeeds. Calls `betweenRetries` every 10 ms
 * while it waits to retry.
 */
export function change(
  sim: Simulation,
  asker: Asker,
  request: MembersRequest,
  meanwhile = (): void => undefined,
): MembersReply {
  for (let attempt = 0; attempt < 60; attempt++) {
    const answer = asker.ask(sim.untilLeader(), membersFrame(request, 2_000));
    if (answer.kind === 'members') return answer.members;
    assert.ok(answer.kind === 'error', codeOf(answer));
    assert.notEqual(answer.error.code, 'ERAFT_BAD_REQUEST', answer.error.message);
    for (let i = 0; i < 20; i++) {
      sim.run(10);
      meanwhile();
    }
  }
  throw new Error(`the membership change never succeeded: ${JSON.stringify(request)}\n${sim.describe()}`);
}

interface Asked {
  readonly newcomer: JoinRequest;
  readonly answer: (joined: JoinResult) => void;
}

/** Starts a new node, joins it to the cluster and returns its id. */
export function join(sim: Simulation, asker: Asker, build = BUILD): Promise<number> {
  return joinBy(sim, async (newcomer) => change(sim, asker, { type: 'join', ...newcomer }), build);
}

/** Like `joinNode`, but `sendJoinRequest` delivers the join request to the cluster. */
export async function joinBy(
  sim: Simulation,
  ask: (newcomer: JoinRequest) => Promise<MembersReply>,
  build = BUILD,
): Promise<number> {
  let started = Promise.resolve();
  const { newcomer, answer } = await new Promise<Asked>((asked) => {
    const replica = sim.add((newcomer) => new Promise((answer) => asked({ newcomer, answer })));
    replica.build = build;
    started = replica.start();
  });
  const joined = toJoinResult(await ask(newcomer), newcomer);
  answer(joined);
  await started;
  return joined.id;
}
