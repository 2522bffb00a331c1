// Handles Ctrl-C and the other stop signals. The first one ends the current phase, and the second one exits at once.
import type { Io } from '../io.js';
import { exitStatusOfSignal, stopSignals } from '../signals.js';

/**
 * Runs `action`, and returns its exit code, or that of the signal that interrupted it.
 *
 * @param exitAdvice - Printed if a second signal ends the process.
 * @param action - Calls `startPhase` before each phase. The returned AbortSignal aborts if the first interrupt arrives
 *   during that phase.
 */
export async function withInterrupts(
  io: Io,
  exitAdvice: string,
  action: (startPhase: () => AbortSignal) => Promise<number>,
): Promise<number> {
  let phase = new AbortController();
  let exitStatus: number | undefined;
  const onSignal = (signal: NodeJS.Signals): void => {
    const isRepeated = exitStatus !== undefined;
    exitStatus = exitStatusOfSignal(signal);
    io.stderr.write(`\neraft: ${isRepeated ? exitAdvice : 'interrupted. Press Ctrl-C again to exit at once'}\n`);
    if (isRepeated) process.exit(exitStatus);
    phase.abort();
  };
  for (const signal of stopSignals()) process.on(signal, onSignal);
  try {
    const code = await action(() => {
      phase = new AbortController();
      return phase.signal;
    });
    return exitStatus ?? code;
  } catch (error) {
    if (exitStatus === undefined) throw error;
    return exitStatus;
  } finally {
    for (const signal of stopSignals()) process.off(signal, onSignal);
  }
}
