// Limits the file system calls in progress on each backup directory. A call on a hung mount cannot be cancelled, and
// keeps its thread. Node's pool has four, which the process also needs for its other files and for host name lookups.

export const FILE_CALLS_MAX = 2;

interface DirectoryCalls {
  runningCount: number;
  readonly waiting: (() => void)[];
}

/**
 * Has only the directories with calls in progress. It belongs to the process, like the thread pool that it protects,
 * because a hung call outlives the target that made it.
 */
const callsByDirectory = new Map<string, DirectoryCalls>();

/**
 * Runs `call` once fewer than `FILE_CALLS_MAX` others are running on `directory`. Calls start in order of arrival.
 *
 * @param call - Makes one file system call at a time, and waits for nothing else.
 */
export async function limitFileCall<T>(directory: string, call: () => Promise<T>): Promise<T> {
  const calls = callsByDirectory.get(directory) ?? { runningCount: 0, waiting: [] };
  callsByDirectory.set(directory, calls);
  if (calls.runningCount < FILE_CALLS_MAX) calls.runningCount++;
  else await new Promise<void>((resolve) => calls.waiting.push(resolve));
  try {
    return await call();
  } finally {
    // A waiting call takes over the slot, so the count stays the same.
    const startNext = calls.waiting.shift();
    if (startNext !== undefined) startNext();
    else if (--calls.runningCount === 0) callsByDirectory.delete(directory);
  }
}
