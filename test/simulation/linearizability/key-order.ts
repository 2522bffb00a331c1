// Derives ordering constraints for the linearizability search from revisions, the numbers that the store assigns to
// writes. This is for sharded stores, in which revisions increase only per key. A task is one operation to be ordered.
import { keysWrittenBy, observationsOf, type Task } from './tasks.js';

/**
 * Adds constraints to `Task.predecessors`. The writes to a key are ordered by revision (`knownRevision`, 0 if unknown).
 * An operation that observed a key at some revision comes after that revision's write and before the key's next write.
 */
export function orderByKey(tasks: readonly Task[]): void {
  const writers = new Map<string, Task[]>();
  for (const task of tasks
    .filter(({ knownRevision }) => knownRevision > 0)
    .sort((a, b) => a.knownRevision - b.knownRevision)) {
    for (const key of keysWrittenBy(task.op.input)) {
      const keyWriters = writers.get(key) ?? [];
      addConstraint(keyWriters.at(-1), task);
      keyWriters.push(task);
      writers.set(key, keyWriters);
    }
  }
  for (const task of tasks) {
    for (const { key, observed } of observationsOf(task.op)) {
      const [revision, keyWriters = []] = [observed?.revision, writers.get(key)];
      if (revision === undefined) continue;
      const index = keyWriters.findLastIndex(({ knownRevision }) => knownRevision <= revision);
      addConstraint(keyWriters[index], task);
      addConstraint(task, keyWriters[index + 1]);
    }
  }
}

function addConstraint(first: Task | undefined, second: Task | undefined): void {
  if (first !== undefined && first !== second) second?.predecessors.add(first);
}
