// ts/simulation: whole clusters in one process and in virtual time.
//
// In:   a state machine of the user, commands for it, a seed. Out: a report, or the first thing that was wrong.
// How:  computer.ts runs the engine that ships on a disk in memory, load.ts calls it, nemesis.ts disturbs it, referee.ts judges.
// Not:  the simulator of eraft itself (test/simulation), which shares time, chance, weather, drives and traces with this one.
// May import: ts/engine and below.
import type { StateMachine } from '../engine/state-machine.js';
import { Computer, type Origin, TIMEOUT_MS } from './computer.js';
import { Load } from './load.js';
import { Nemesis } from './nemesis.js';
import { type SimulationOptions, type SimulationReport, settingsOf } from './options.js';
import { Referee } from './referee.js';
import { World } from './world.js';

/** Virtual time for a cluster to form, and to get well after the last fault. */
const HEALING_MS = 120_000;

/**
 * Runs a cluster of your state machine under load and faults, lets it heal, and checks it all the while. Touches neither disk nor network.
 *
 * @throws SimulationFailure (rejects) with the check that failed, and the seed
 */
export async function simulate<M extends StateMachine>(options: SimulationOptions<M>): Promise<SimulationReport> {
  const world: World = new World(settingsOf(options));
  const { seed, replicas, durationMs } = world.settings;
  const referee = new Referee(world);
  const load = new Load(world, referee);
  const computers = new Set<Computer>();
  const add = (origin: Origin): Computer => {
    const computer = new Computer(world, referee, load, origin);
    computers.add(computer);
    return computer;
  };
  const nemesis = new Nemesis(world, computers, add);
  const catchUp = async (): Promise<void> => {
    for (const computer of computers) await nemesis.insist((engine) => engine.read(() => undefined), [computer]);
  };

  async function story(): Promise<void> {
    const ids = Array.from({ length: replicas }, (_, i) => i + 1);
    const peers = Object.fromEntries(ids.map((id) => [id, `replica-${id}:2470`]));
    for (const id of ids) await add({ id, peers }).start();
    await catchUp();
    await nemesis.rage(world.time.now() + durationMs);
    load.isOver = true;
    // Commands whose callers have given up may still arrive.
    for (let count = -1; count !== referee.count; ) {
      count = referee.count;
      await world.sleep(TIMEOUT_MS);
      await catchUp();
    }
    await world.outside(() => referee.conclude([...computers].flatMap(({ process }) => process?.subject ?? [])));
  }

  const late = (): never => world.fail('liveness', 'the cluster does not serve again, although the faults are over');
  world.spawn(world.sleep(durationMs + HEALING_MS).then(late));
  try {
    await world.run(story());
  } finally {
    await Promise.all([...[...computers].map((computer) => computer.scrap()), world.settle()]);
  }
  return { seed, trace: world.trace.hash, applied: referee.count, ...world.counts, faults: nemesis.counts };
}
