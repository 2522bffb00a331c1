// What revisions say of the order when they rise for each key alone.
import { observationsOf, type Task, writtenBy } from './tasks.js';

/** Notes in `after`: the writes of a key follow their revisions, and who saw an entry stands between its write and the next. */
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
