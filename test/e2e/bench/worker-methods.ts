// What the worker processes of lib.test.ts run.
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';

function useCpu(micros: number): void {
  const start = process.cpuUsage();
  while (process.cpuUsage(start).user + process.cpuUsage(start).system < micros);
}

export async function createWorkerMethods(base: number) {
  return {
    add: (number: number): number => base + number,
    fail: (): Promise<void> => Promise.reject(new Error('failed on purpose')),
    exit: (): void => process.exit(),
    useCpu,
    useCpuInThread: async (micros: number) =>
      void (await once(new Worker(`(${useCpu})(${micros})`, { eval: true }), 'exit')),
  };
}
