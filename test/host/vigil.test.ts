// When the event loop polls, and when it sleeps. Time passes only where a test says so.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Vigil } from '../../ts/host/vigil.js';

const ROUND_MS = 0.01;

class Loop {
  now = 0;
  /** What giving way takes. */
  awayMs = 0;
  #immediates: (() => void)[] = [];
  readonly vigil = new Vigil({
    clock: { now: () => this.now, after: () => assert.fail(), endOfTurn: (run) => void this.#immediates.push(run) },
    longestMs: 1,
    giveWay: () => {
      this.now += this.awayMs;
    },
  });

  /** The next turn is asked for after so long. @returns how long the loop has stayed awake */
  wait(awaited: 'request' | 'answer', ms: number, isTick = false): number {
    const since = this.now;
    this.vigil.begin(awaited);
    while (this.#immediates.length > 0 && this.now < since + ms) {
      assert.equal(this.#immediates.length, 1);
      this.now += ROUND_MS;
      this.#immediates.shift()?.();
    }
    const awake = this.now - since;
    this.now = Math.max(this.now, since + ms);
    this.vigil.end(isTick);
    this.#immediates.shift()?.(); // before the turn
    return awake;
  }

  waitOften(...args: Parameters<Loop['wait']>): number[] {
    return Array.from({ length: 50 }, () => this.wait(...args));
  }
}

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0);

test('it polls while turns follow each other closely, and gives up after a few waits in vain', () => {
  const loop = new Loop();
  assert.equal(loop.wait('request', 0.5), 0, 'not before it has seen some');
  assert.ok(Number(loop.waitOften('request', 0.5).at(-1)) >= 0.5);
  const inVain = loop.waitOften('request', 100);
  assert.ok(sum(inVain) < 2.1, `${sum(inVain)} ms`);
  assert.ok(loop.vigil.polledMs > 20 && loop.vigil.polledMs < 25, `${loop.vigil.polledMs} ms`);
});

test('with rare requests it polls for the answers of a fast disk alone, and never for those of a slow one', () => {
  for (const diskMs of [0.2, 5]) {
    const loop = new Loop();
    const pairs = Array.from({ length: 50 }, () => [loop.wait('answer', diskMs), loop.wait('request', 20)] as const);
    assert.equal(sum(pairs.map(([, request]) => request)), 0);
    assert.equal(sum(pairs.map(([answer]) => answer)) > 0, diskMs < 1);
  }
});

test('ticks do not keep it awake, however close they are', () => {
  const loop = new Loop();
  loop.waitOften('request', 0.5);
  assert.equal(sum(loop.waitOften('request', 0.5, true).slice(3)), 0);
});

test('it sleeps when others want the processor', () => {
  const loop = new Loop();
  loop.waitOften('request', 0.9);
  loop.awayMs = 0.1;
  assert.ok(loop.wait('request', 0.9) < 0.4);
});

test('beside a thread that computes it seldom loses a time slice, counts none as polled, and polls again when that has gone', () => {
  const loop = new Loop();
  loop.awayMs = 3;
  const waits = (): number[] => Array.from({ length: 10_000 }, () => loop.wait('answer', 0.2));
  assert.ok(waits().filter((ms) => ms > 1).length < 20);
  assert.ok(loop.vigil.polledMs < 1);
  loop.awayMs = 0;
  assert.ok(Number(waits().at(-1)) >= 0.2);
});
