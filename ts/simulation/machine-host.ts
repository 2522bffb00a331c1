import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { assertStateMachine, type StateMachine } from '../state-machine/state-machine.js';
import type { SimulationSettings } from './options.js';

/** Runs one instance of the application's state machine after another, and keeps their files between them. */
export class MachineHost {
  #dir: string | undefined;
  #machine: (StateMachine & Partial<Disposable>) | undefined;

  get usesDir(): boolean {
    return this.#dir !== undefined;
  }

  start(settings: SimulationSettings): StateMachine {
    this.stop();
    const createDir = (): string => {
      this.#dir ??= mkdtempSync(join(tmpdir(), 'eraft-simulation-'));
      return this.#dir;
    };
    const machine = settings.stateMachine({
      get dir() {
        return createDir();
      },
    });
    assertStateMachine(machine);
    this.#machine = machine;
    return machine;
  }

  stop(): void {
    const machine = this.#machine;
    this.#machine = undefined;
    machine?.[Symbol.dispose]?.();
  }

  destroy(): void {
    try {
      this.stop();
    } catch {
      // This must not replace the result of the run.
    }
    if (this.#dir !== undefined) rmSync(this.#dir, { recursive: true, force: true });
  }
}
