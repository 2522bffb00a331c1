import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/**
 * A read's index covers every entry that any replica had committed when the read was requested.
 *
 * This check wraps methods of the Raft core, because neither messages nor disks reveal a read's index.
 *
 * Source: Ongaro 2014, §6.4; for such bugs see etcd#741, etcd-io/raft#12680 and etcd-io/raft#397.
 */
export class ReadsCurrent implements Invariant {
  readonly #world: World;
  readonly #heard = new WeakSet<object>();

  constructor(world: World) {
    this.#world = world;
  }

  afterEvent({ id, raft }: Holding): void {
    if (raft === null || this.#heard.has(raft)) return;
    this.#heard.add(raft);
    const asked = new Map<number, number>(); // keyed by read context
    const [ask, take] = [raft.readIndex.bind(raft), raft.ready.bind(raft)];
    raft.readIndex = (context) => {
      asked.set(context, this.#world.committed.length);
      return ask(context);
    };
    raft.ready = () => {
      const ready = take();
      for (const { context, index } of ready.reads) this.#check(id, index, asked.get(context) ?? 0);
      return ready;
    };
  }

  #check(id: number, index: number, committed: number): void {
    if (index >= committed) return;
    const told = `replica ${id} serves a read at index ${index}, but entry ${committed} was committed before the request`;
    this.#world.fail('ReadsCurrent', told);
  }
}
