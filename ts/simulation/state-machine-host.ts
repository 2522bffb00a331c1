import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { assertStateMachine, type StateMachine } from '../state-machine/state-machine.js';
import type { SimulationSettings } from './options.js';

/** Runs one instance of the application's state machine after another, and keeps their files between them. */
export class StateMachineHost {
  #dir: string | undefined;
  #instance: (StateMachine & Partial<Disposable>) | undefined;

  /** Whether an instance has asked for its directory, which is created only then. */
  get usesDir(): boolean {
    return this.#dir !== undefined;
  }

  start(settings: SimulationSettings): StateMachine {
    this.stop();
    const ensureDir = (): string => {
      this.#dir ??= mkdtempSync(join(tmpdir(), 'eraft-simulation-'));
      return this.#dir;
    };
    const instance = settings.stateMachine({
      get dir() {
        return ensureDir();
      },
    });
    assertStateMachine(instance);
    this.#instance = instance;
    return instance;
  }

  stop(): void {
    const instance = this.#instance;
    this.#instance = undefined;
    instance?.[Symbol.dispose]?.();
  }

  destroy(): void {
    try {
      this.stop();
    } catch {
      // An error from the application's `Symbol.dispose` must not replace the result of the run.
    }
    if (this.#dir !== undefined) rmSync(this.#dir, { recursive: true, force: true });
  }
}
