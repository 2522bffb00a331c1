// Counts calls and allocations in this process.
import type { Profiler } from 'node:inspector';
import { Session } from 'node:inspector/promises';
import { GCProfiler, getHeapSpaceStatistics } from 'node:v8';

const PRODUCT = new URL('../../../ts/', import.meta.url).href;
/** These files stand in for the machine. */
const UNCOUNTED_FILES = /^(simulation\/|transport\/memory-network)/;
/** These methods of the addon stand in for its threads. */
const UNCOUNTED_METHODS = ['constructor', 'step', 'setNow'];

/** Numbers of calls, by the function's name. */
export type Calls = Map<string, number>;

function add(calls: Calls, name: string, count: number): void {
  if (count > 0) calls.set(name, (calls.get(name) ?? 0) + count);
}

/**
 * Counts the calls of eraft's JavaScript functions with V8's precise coverage. That also turns off the optimizing
 * compilers, whose timing would change how much is allocated.
 */
export class JavaScriptCalls {
  readonly #session = new Session();
  /** The named functions that have run so far, by file and offset. */
  readonly #named = new Map<string, Map<number, Profiler.FunctionCoverage>>();

  /** Must be called before eraft is loaded. */
  async start(): Promise<void> {
    this.#session.connect();
    await this.#session.post('Profiler.enable');
    await this.#session.post('Profiler.startPreciseCoverage', { callCount: true, detailed: false });
  }

  /** Returns the calls since the last time. Names contain no positions, so that unrelated edits do not change them. */
  async take(): Promise<Calls> {
    const calls: Calls = new Map();
    for (const { url, functions } of (await this.#session.post('Profiler.takePreciseCoverage')).result) {
      const file = url.slice(PRODUCT.length, -'.js'.length);
      if (!url.startsWith(PRODUCT) || UNCOUNTED_FILES.test(file)) continue;
      for (const each of functions) add(calls, `${file}: ${this.#nameOf(each, file)}`, rangeOf(each).count);
    }
    return calls;
  }

  /** V8 lists a function before those that it contains, so the enclosing function of a closure is already known. */
  #nameOf(coverage: Profiler.FunctionCoverage, file: string): string {
    const named = this.#named.get(file) ?? new Map<number, Profiler.FunctionCoverage>();
    this.#named.set(file, named);
    const { startOffset, endOffset, count } = rangeOf(coverage);
    // The ranges of V8's own functions, such as <instance_members_initializer>, differ between its versions.
    if (/^[^<]/.test(coverage.functionName)) named.set(startOffset, coverage);
    if (coverage.functionName !== '' || count === 0) return coverage.functionName;
    const starts = [...named].flatMap(([start, outer]) =>
      start <= startOffset && endOffset <= rangeOf(outer).endOffset ? [start] : [],
    );
    return `closure in ${named.get(Math.max(...starts))?.functionName ?? 'the module'}`;
  }
}

function rangeOf({ ranges }: Profiler.FunctionCoverage): Profiler.CoverageRange {
  return ranges[0] as Profiler.CoverageRange;
}

/** Counts the calls of the methods of the addon's `Engine`. Create it before a storage is opened. */
export class NativeCalls {
  #calls: Calls = new Map();

  constructor(addon: { Engine: { open(...args: never[]): Promise<object>; readonly prototype: object } }) {
    // The addon's methods are read-only, so they are replaced together with their class.
    const { Engine } = addon;
    const open = async (...args: never[]): Promise<object> =>
      Object.create(this.#countedMethods(Engine.prototype, await Engine.open(...args)));
    addon.Engine = { ...this.#countedMethods(Engine, Engine), open, prototype: Engine.prototype };
  }

  /** Returns the calls since the last time. */
  take(): Calls {
    const calls = this.#calls;
    this.#calls = new Map();
    return calls;
  }

  #countedMethods(owner: object, receiver: object): object {
    const properties = Object.entries(Object.getOwnPropertyDescriptors(owner));
    const methods = properties.filter(([, { value }]) => typeof value === 'function');
    const counted = methods.map(([name, { value: method }]) => {
      if (UNCOUNTED_METHODS.includes(name)) return [name, method.bind(receiver)];
      const label = `native: ${name}`;
      const call = (...args: unknown[]): unknown => {
        add(this.#calls, label, 1);
        return method.apply(receiver, args);
      };
      return [name, call];
    });
    return Object.fromEntries(counted);
  }
}

/**
 * Returns the bytes that `work` allocates in V8's young generation. That is where all objects start, whereas compiled
 * code and the contents of large buffers are elsewhere.
 */
export async function allocatedBytes(work: () => Promise<unknown>): Promise<number> {
  const usedBytes = (): number =>
    youngBytes(
      getHeapSpaceStatistics().map((space) => ({ spaceName: space.space_name, spaceUsedSize: space.space_used_size })),
    );
  (gc as NodeJS.GCFunction)();
  const profiler = new GCProfiler();
  profiler.start();
  const usedBefore = usedBytes();
  await work();
  let bytes = usedBytes() - usedBefore;
  // There is a collection only if `work` allocates far more than any case does.
  for (const { beforeGC, afterGC } of profiler.stop().statistics)
    bytes += youngBytes(beforeGC.heapSpaceStatistics) - youngBytes(afterGC.heapSpaceStatistics);
  return bytes;
}

function youngBytes(spaces: readonly { readonly spaceName: string; readonly spaceUsedSize: number }[]): number {
  return spaces.reduce(
    (sum, { spaceName, spaceUsedSize }) => sum + (spaceName.startsWith('new_') ? spaceUsedSize : 0),
    0,
  );
}
