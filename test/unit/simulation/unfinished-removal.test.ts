import assert from 'node:assert/strict';
import { test } from 'node:test';
import { highestLevel } from '../../../ts/base/feature-level.js';
import { BUILD } from '../../../ts/base/version.js';
import { type GroupConf, type Member, ROLE } from '../../../ts/proto/group-conf.js';
import { needsForce } from '../../simulation/members/unfinished-removal.js';

interface Case {
  /** One letter for each node, from id 1: its zone, in upper case if it is a voter. Node 1 is being removed. */
  readonly nodes: string;
  readonly isForced?: boolean;
  readonly replacement?: number;
  readonly mustPause: boolean;
}

const CASES: Record<string, Case> = {
  'one of three voters, without a learner': { nodes: 'ABC', mustPause: true },
  'the same, but forced': { nodes: 'ABC', isForced: true, mustPause: false },
  'one of four voters in four zones': { nodes: 'ABCD', mustPause: false },
  'a learner': { nodes: 'aBCD', mustPause: false },
  'the only voter, with a learner': { nodes: 'Ab', mustPause: false },
  'a voter, with a learner in its zone': { nodes: 'ABCa', mustPause: false },
  'the only node of a zone': { nodes: 'ABCb', mustPause: true },
  'a voter, with one suitable learner among two': { nodes: 'ABCba', mustPause: false },
  'the same, if the other learner is the replacement': { nodes: 'ABCba', replacement: 4, mustPause: true },
};

for (const [name, { nodes, isForced = false, replacement, mustPause }] of Object.entries(CASES)) {
  test(`the simulator ${mustPause ? 'accepts' : 'does not accept'} a pause in the removal of ${name}`, () => {
    const members = [...nodes].map((letter, i): [number, Member] => [
      i + 1,
      {
        directoryId: null,
        role: letter === letter.toUpperCase() ? ROLE.voter : ROLE.learner,
        ...(i === 0 && { decommission: { isForced, replacement } }),
      },
    ]);
    const conf: GroupConf = { members: new Map(members), voters: 3, level: highestLevel(BUILD.levels) };
    assert.equal(
      needsForce(conf, 1, (id) => ({ zone: nodes.charAt(id - 1).toLowerCase() })),
      mustPause,
    );
  });
}
