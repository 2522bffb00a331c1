// Divides a history into partitions that can be checked independently.
//
// Claim:   a history is linearizable if and only if each of its partitions is.
// Why:     linearizability is local (Herlihy and Wing 1990, theorem 1). This holds for any division of the state into
//          objects, as long as each operation uses one object. A partition is such an object: a set of keys that
//          multi-key operations connect.
// Assumes: a range operation uses all keys of the history within its range. Any other key is absent throughout.
// Tested:  linearizability-random.test.ts, against an exhaustive search over all keys at once.
import { allKeys, keysOf, keysWithin, observationsOf, rangeOf, type Task } from './tasks.js';

export interface Part {
  /** The sorted keys. Empty for the partition of operations whose ranges contain no key. */
  readonly keys: readonly string[];
  readonly tasks: readonly Task[];
}

/**
 * Returns the smallest partitions such that each operation's keys are in one of them. Preserves the order of the tasks.
 */
export function partsOf(tasks: readonly Task[]): Part[] {
  const keys = allKeys(tasks.map((task) => task.op));
  const groups = new Groups(keys);
  const named = tasks.map((task) => namedBy(task, keys));
  for (const names of named) for (const key of names) groups.join(names[0] ?? key, key);
  const parts = new Map<string, { keys: string[]; tasks: Task[] }>();
  const partOf = (root: string): { keys: string[]; tasks: Task[] } => {
    const part = parts.get(root) ?? { keys: [], tasks: [] };
    parts.set(root, part);
    return part;
  };
  for (const key of keys) partOf(`of ${groups.rootOf(key)}`).keys.push(key);
  for (const [place, task] of tasks.entries()) {
    const key = named[place]?.[0];
    partOf(key === undefined ? 'none' : `of ${groups.rootOf(key)}`).tasks.push(task);
  }
  return [...parts.values()].filter((part) => part.tasks.length > 0);
}

function namedBy(task: Task, keys: readonly string[]): readonly string[] {
  const range = rangeOf(task.op.input);
  if (range === null) return keysOf(task.op.input);
  // Include keys that a scan returned from outside its range, so that the search can report them.
  const shown = [...observationsOf(task.op)].map((each) => each.key);
  return [...keysWithin(range, keys), ...shown];
}

/** A union-find structure with path halving. */
class Groups {
  readonly #above: Map<string, string>;

  constructor(keys: readonly string[]) {
    this.#above = new Map(keys.map((key) => [key, key]));
  }

  rootOf(key: string): string {
    let at = key;
    for (;;) {
      const above = this.#above.get(at) ?? at;
      if (above === at) return at;
      const next = this.#above.get(above) ?? above;
      this.#above.set(at, next);
      at = next;
    }
  }

  join(a: string, b: string): void {
    this.#above.set(this.rootOf(b), this.rootOf(a));
  }
}
