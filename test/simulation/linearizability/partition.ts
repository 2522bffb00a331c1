// Divides a history into partitions that can be checked independently.
//
// Claim:   a history is linearizable if and only if each of its partitions is.
// Why:     linearizability is local (Herlihy and Wing 1990, theorem 1). This holds for any division of the state into
//          objects, as long as each operation uses one object. A partition is such an object: a set of keys that
//          multi-key operations connect.
// Assumes: a range operation uses every key in its range that appears anywhere in the history. Keys that never appear
//          are absent from the store throughout.
// Tested:  linearizability-random.test.ts, against an exhaustive search over all keys at once.
import { allKeys, keysOf, keysWithin, observationsOf, rangeOf, type Task } from './tasks.js';

export interface Partition {
  /**
   * The keys, sorted. Empty for one special partition, which holds the range operations that cover no key of the
   * history.
   */
  readonly keys: readonly string[];
  readonly tasks: readonly Task[];
}

/**
 * Divides the tasks (the operations to be ordered) into as many partitions as possible, such that tasks that share a
 * key are in the same partition. Preserves the order of the tasks.
 */
export function partitionTasks(tasks: readonly Task[]): Partition[] {
  const keys = allKeys(tasks.map((task) => task.op));
  const keySets = new UnionFind(keys);
  const keysByTask = tasks.map((task) => keysTouchedBy(task, keys));
  for (const taskKeys of keysByTask) for (const key of taskKeys) keySets.union(taskKeys[0] ?? key, key);
  // Keyed by `of <root>`, where the root is the key that represents its set in `keySets`, or by 'none' for the tasks
  // without keys. The prefix avoids a clash with a key named "none".
  const partitions = new Map<string, { keys: string[]; tasks: Task[] }>();
  const partitionFor = (partitionId: string): { keys: string[]; tasks: Task[] } => {
    const partition = partitions.get(partitionId) ?? { keys: [], tasks: [] };
    partitions.set(partitionId, partition);
    return partition;
  };
  for (const key of keys) partitionFor(`of ${keySets.rootOf(key)}`).keys.push(key);
  for (const [index, task] of tasks.entries()) {
    const key = keysByTask[index]?.[0];
    partitionFor(key === undefined ? 'none' : `of ${keySets.rootOf(key)}`).tasks.push(task);
  }
  return [...partitions.values()].filter((partition) => partition.tasks.length > 0);
}

function keysTouchedBy(task: Task, historyKeys: readonly string[]): readonly string[] {
  const range = rangeOf(task.op.input);
  if (range === null) return keysOf(task.op.input);
  // A faulty scan may return keys outside its range. Include them, so that the linearizability check sees the error.
  const returnedKeys = [...observationsOf(task.op)].map((observation) => observation.key);
  return [...keysWithin(range, historyKeys), ...returnedKeys];
}

/** A union-find structure with path halving. */
class UnionFind {
  readonly #parents: Map<string, string>;

  constructor(keys: readonly string[]) {
    this.#parents = new Map(keys.map((key) => [key, key]));
  }

  rootOf(key: string): string {
    let current = key;
    for (;;) {
      const parent = this.#parents.get(current) ?? current;
      if (parent === current) return current;
      const grandparent = this.#parents.get(parent) ?? parent;
      this.#parents.set(current, grandparent);
      current = grandparent;
    }
  }

  union(a: string, b: string): void {
    this.#parents.set(this.rootOf(b), this.rootOf(a));
  }
}
