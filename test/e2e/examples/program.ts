// Runs an example as a child process.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import { cleanEnvironment } from '../../support/cli.js';

/** A running Node.js child process whose stdout is read line by line. */
export class Program {
  readonly child;
  readonly #lines: AsyncIterator<string>;

  constructor(args: readonly string[], env: Record<string, string>) {
    this.child = spawn(process.execPath, args, { env: cleanEnvironment(env), stdio: ['pipe', 'pipe', 'inherit'] });
    this.#lines = createInterface({ input: this.child.stdout })[Symbol.asyncIterator]();
  }

  /** Returns the next line of stdout that matches `pattern`, and skips the lines before it. */
  async nextLine(pattern = /^/): Promise<string> {
    for (;;) {
      const { done, value } = await this.#lines.next();
      assert.ok(!done, `the program exited without printing ${pattern}`);
      if (pattern.test(value)) return value;
    }
  }
}
