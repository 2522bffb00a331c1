import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Build } from '../../ts/base/feature-level.js';
import { Membership } from '../../ts/host/members/membership.js';
import { decodeGroupConf, encodeGroupConf, foundedBy, type GroupConf, ROLE } from '../../ts/proto/group-conf.js';
import type { PeerHello } from '../../ts/proto/peer-hello.js';
import { fc } from '../support/fast-check.js';

const build: Build = {
  version: '1.3.0',
  levels: [
    { number: 1, since: '1.0.0' },
    { number: 2, since: '1.2.0' },
    { number: 3, since: '1.3.0' },
  ],
};
const away = (): number => 0;
const uid = (n: number): string => n.toString(16).padStart(16, '0');

function hello(from: Membership, to: number): PeerHello {
  return {
    version: '1.2.3',
    levelMax: 1,
    founders: '',
    cluster: '',
    replica: from.id,
    uid: from.uid,
    to,
    clientAddress: '',
    peerAddress: '',
    blank: from.standing !== 'member',
    knownUid: from.knownUid(to),
    boot: '1'.repeat(16),
    knownBoots: [],
    continues: null,
    members: [],
    nextId: 0,
    term: 0,
    damaged: false,
    frameBytesMax: 0,
    labels: {},
  };
}

/** The first members, with the uids that are known of them. */
function conf(uids: readonly (readonly [number, string | null])[]): GroupConf {
  const founded = foundedBy(
    uids.map(([id]) => id),
    build.levels[0],
  );
  const members = uids.map(([id, known]) => [id, { uid: known, role: ROLE.voter, address: '' }] as const);
  return { ...founded, members: new Map(members) };
}

interface Start {
  readonly blank?: boolean;
  readonly saved?: Uint8Array | undefined;
  readonly own?: string;
}

function replica(id: number, founders: readonly number[], { blank = false, saved, own = uid(id) }: Start): Membership {
  return new Membership({ drawn: '', id, uid: own, blank, founders, addresses: new Map(), saved, index: 0, build });
}

const fresh = (id: number, founders: readonly number[], saved?: Uint8Array, own = uid(id)): Membership =>
  replica(id, founders, { blank: true, saved, own });

test('a store alone asks nobody', () => {
  const alone = fresh(1, [1]);
  assert.deepEqual([alone.standing, alone.askedOf, alone.mayBeAdmitted], ['blank', 0, true]);
});

test('an answer counts only when it is on the disk of who gives it', () => {
  const [a, b] = [fresh(1, [1, 2]), fresh(2, [1, 2])];
  assert.ok(b.onHello(hello(a, 2)), 'something new to save');
  a.onHello(hello(b, 1));
  assert.equal(a.mayBeAdmitted, false, 'noted, and not yet durable');
  b.saved(b.encode());
  a.onHello(hello(b, 1));
  assert.equal(a.mayBeAdmitted, true);
});

test('what is on disk beats the option; a conf record beats what a replica noted by itself', () => {
  const saved = encodeGroupConf(
    conf([
      [1, uid(1)],
      [2, uid(22)],
      [3, null],
    ]),
  );
  const a = replica(1, [1, 2, 3, 4], { saved });
  assert.deepEqual([a.ids, a.uidOf(2), a.uidOf(3), a.uidOf(4)], [[1, 2, 3], uid(22), null, undefined]);
  assert.deepEqual(
    a.adopt(
      conf([
        [1, uid(1)],
        [2, uid(2)],
        [3, null],
      ]),
      5,
    ),
    [2],
  );
  assert.equal(a.uidOf(2), uid(2));
  assert.deepEqual(
    a.adopt(
      conf([
        [1, null],
        [2, null],
        [3, null],
      ]),
      6,
    ),
    [],
    'null takes nothing back',
  );
  assert.equal(a.uidOf(2), uid(2));
});

test('a replica whose place is known to be another uid is a stranger, from the first moment or from a conf record on', () => {
  const saved = encodeGroupConf(
    conf([
      [1, uid(9)],
      [2, null],
    ]),
  );
  assert.equal(fresh(1, [1, 2], saved).standing, 'stranger');
  const member = replica(1, [1, 2], {});
  member.adopt(
    conf([
      [1, uid(9)],
      [2, null],
    ]),
    5,
  );
  assert.equal(member.standing, 'stranger');
});

test('a leader vouches for those alone that have lived, and says so once for each leadership', () => {
  const leader = replica(1, [1, 2, 3], {});
  leader.onHello(hello(fresh(2, [1, 2, 3]), 1)); // blank: it may come and go
  const lived = replica(3, [1, 2, 3], {});
  leader.onHello(hello(lived, 1));
  const proposed = leader.propose(away) ?? assert.fail();
  assert.deepEqual(
    proposed,
    conf([
      [1, uid(1)],
      [2, null],
      [3, uid(3)],
    ]),
  );
  leader.adopt(proposed, 5);
  assert.equal(leader.propose(away), null);
  leader.newLeadership();
  assert.notEqual(leader.propose(away), null);
});

test('the level rises to what all members understand, learners too, while all are there; and it never falls', () => {
  const leader = replica(1, [1, 2, 3], {});
  const members = new Map(leader.conf.members).set(4, { uid: uid(4), role: ROLE.learner, address: '' });
  const levelWith = (level: number, others: readonly [number, number, number]): number => {
    const now = build.levels[level - 1] ?? assert.fail();
    leader.adopt({ ...leader.conf, members, level: now }, leader.index + 1);
    return leader.propose((id) => others[id - 2] ?? 0)?.level.number ?? level;
  };
  const cases: readonly (readonly [now: number, others: readonly [number, number, number], next: number])[] = [
    [1, [1, 3, 3], 1],
    [1, [3, 3, 1], 1],
    [1, [3, 0, 3], 1],
    [1, [3, 2, 3], 2],
    [1, [3, 3, 3], 3],
    [1, [9, 9, 9], 3],
    [2, [1, 1, 1], 2],
    [2, [3, 3, 3], 3],
    [3, [9, 9, 9], 3],
  ];
  for (const [now, others, next] of cases) assert.equal(levelWith(now, others), next, `${now}, others ${others}`);
});

test('what a snapshot says of members is noted where nothing is known, and takes nothing back', () => {
  const saved = encodeGroupConf(
    conf([
      [1, uid(1)],
      [2, uid(2)],
      [3, null],
      [4, null],
    ]),
  );
  const a = replica(1, [1], { saved });
  const bytes = a.noting(
    conf([
      [1, uid(1)],
      [2, uid(22)],
      [3, uid(3)],
      [5, uid(5)],
    ]),
  );
  assert.deepEqual([a.uidOf(3), a.knownUid(3)], [null, null], 'not before the disk has it');
  a.note(decodeGroupConf(bytes), 5);
  assert.ok(a.saved(bytes));
  assert.deepEqual([a.uidOf(2), a.knownUid(3), a.uidOf(4), a.uidOf(5)], [uid(2), uid(3), null, undefined]);
});

// The claim of membership.ts, by brute force: replicas meet in any order, snapshots bring what others hold, disks are emptied,
// saving takes its time.
test('of two disks in one place, at most one ever lives', () => {
  const size = fc.integer({ min: 2, max: 7 });
  const meetings = fc.array(fc.tuple(fc.nat(), fc.nat(), fc.boolean(), fc.boolean()), { maxLength: 120 });
  fc.assert(
    fc.property(size, meetings, meetings, (n, first, second) => {
      const voters = Array.from({ length: n }, (_, i) => i + 1);
      const replicas = new Map(voters.map((id) => [id, fresh(id, voters)]));
      const meet = (pairs: readonly (readonly [number, number, boolean, boolean])[]): void => {
        for (const [x, y, saves, sends] of pairs) {
          const a = replicas.get((x % n) + 1);
          const b = replicas.get((y % n) + 1);
          if (a === undefined || b === undefined || a === b) continue;
          const known = b.uidOf(a.id);
          const knownToA = a.uidOf(b.id);
          if ((known !== null && known !== a.uid) || (knownToA !== null && knownToA !== b.uid)) continue; // refused
          const [ofA, ofB] = [hello(a, b.id), hello(b, a.id)];
          if ((ofA.knownUid ?? b.uid) !== b.uid || (ofB.knownUid ?? a.uid) !== a.uid) continue; // refused
          b.onHello(ofA);
          a.onHello(ofB);
          for (const one of [a, b]) {
            if (saves) one.saved(one.encode());
            if (one.mayBeAdmitted) one.admit();
          }
          if (!sends || a.standing !== 'member' || b.standing !== 'member') continue;
          const noted = b.noting(decodeGroupConf(a.encode()));
          b.note(decodeGroupConf(noted), 0);
          b.saved(noted);
        }
      };
      meet(first);
      const lived = replicas.get(1)?.standing === 'member';
      replicas.set(1, fresh(1, voters, undefined, uid(0xbad)));
      meet(second);
      if (lived) assert.notEqual(replicas.get(1)?.standing, 'member');
    }),
    { numRuns: 400 },
  );
});
