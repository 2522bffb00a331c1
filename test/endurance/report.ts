// The record of an endurance run: a directory with a timeline, and the list of failures. A failure does not end the
// run, so that one run finds as many bugs as possible.
import { appendFileSync, mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { inspect } from 'node:util';

/** A source that keeps failing is logged at most once in this time. All its failures are counted. */
const REPEAT_INTERVAL_MS = 10_000;

interface Failures {
  readonly first: string;
  count: number;
  nextLogAt: number;
}

export class Report {
  /** Also holds the logs, data and backups of the cluster. */
  readonly dir = mkdtempSync(join(tmpdir(), 'eraft-endurance-'));
  readonly #failuresBySource = new Map<string, Failures>();
  readonly #totals = new Map<string, number>();
  /** The name of the last step that has begun. */
  #activity = 'start';

  get failureCount(): number {
    return [...this.#failuresBySource.values()].reduce((sum, { count }) => sum + count, 0);
  }

  path(name: string): string {
    return join(this.dir, name);
  }

  /** Writes to standard output and to the timeline, with a timestamp like those in the nodes' logs. */
  log(text: string): void {
    const line = `${new Date().toISOString()} ${text}\n`;
    process.stdout.write(line);
    appendFileSync(this.path('timeline.log'), line);
  }

  /** Adds to a total of the summary, which shows how much the run has verified. */
  count(name: string, amount = 1): void {
    this.#totals.set(name, (this.#totals.get(name) ?? 0) + amount);
  }

  fail(source: string, error: unknown): void {
    const first = `${new Date().toISOString()} during "${this.#activity}": ${error}`;
    const failures = this.#failuresBySource.get(source) ?? { first, count: 0, nextLogAt: 0 };
    this.#failuresBySource.set(source, failures);
    failures.count++;
    if (performance.now() < failures.nextLogAt) return;
    failures.nextLogAt = performance.now() + REPEAT_INTERVAL_MS;
    this.log(`FAILURE ${failures.count} of ${source}: ${typeof error === 'string' ? error : inspect(error)}`);
  }

  /** Records a failure if the quantity `name` has grown, and otherwise logs that it is steady. */
  judgeGrowth(name: string, hasGrown: boolean, text: string): void {
    if (hasGrown) this.fail(`growth of ${name}`, text);
    else this.log(`  ${name}: steady, ${text}`);
  }

  /** Runs one step of the test. An error or a timeout is recorded as a failure. A timeout does not cancel `work`. */
  async step(name: string, timeoutMs: number, work: () => unknown): Promise<boolean> {
    this.#activity = name;
    this.log(name);
    const abort = new AbortController();
    const timeout = delay(timeoutMs, undefined, abort).then(() => {
      throw new Error(`not finished after ${timeoutMs} ms`);
    });
    try {
      await Promise.race([Promise.resolve().then(work), timeout]);
      return true;
    } catch (error) {
      this.fail(name, error);
      return false;
    } finally {
      abort.abort();
    }
  }

  logSummary(): void {
    for (const [name, total] of [...this.#totals].sort()) this.log(`total ${name}: ${total}`);
    for (const [source, { count, first }] of this.#failuresBySource)
      this.log(`FAILED ${source}, ${count} times, first at ${first}`);
    this.log(this.failureCount === 0 ? 'PASSED' : `FAILED; the logs and the data are in ${this.dir}`);
  }
}
