// Derives ordering constraints from revisions that increase only per key.
import { observationsOf, type Task, writtenBy } from './tasks.js';

/**
 * Adds constraints to `Task.predecessors`. The writes to a key are ordered by revision, and an operation that observed
 * an entry comes after the entry's write and before the next one.
 */
export function orderByKey(tasks: readonly Task[]): void {
  const writers = new Map<string, Task[]>();
  for (const task of tasks.filter(({ told }) => told > 0).sort((a, b) => a.told - b.told)) {
    for (const key of writtenBy(task.op.input)) {
      const line = writers.get(key) ?? [];
      order(line.at(-1), task);
      line.push(task);
      writers.set(key, line);
    }
  }
  for (const task of tasks) {
    for (const { key, seen } of observationsOf(task.op)) {
      const [revision, line = []] = [seen?.revision, writers.get(key)];
      if (revision === undefined) continue;
      const at = line.findLastIndex(({ told }) => told <= revision);
      order(line[at], task);
      order(task, line[at + 1]);
    }
  }
}

function order(first: Task | undefined, second: Task | undefined): void {
  if (first !== undefined && first !== second) second?.after.add(first);
}
