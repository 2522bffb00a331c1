// The deterministic simulator. It runs a whole cluster in one process and in virtual time, and a seed determines the
// run.
//
// The real code under test is the Raft core, the multi-Raft layer, the wire protocol, the key-value service, the
// connection layer, the HTTP API, the client, and the storage engine in stepped mode. Time, clocks, the network and
// disks are simulated. The disks are in memory, and lose unsynced writes in a crash.
//
// A run has two phases. The safety phase injects faults, and checks the invariants after every event. The liveness
// phase heals at least a quorum, and checks that the cluster converges, serves requests and has all acknowledged
// writes.
//
// - main.ts, jobs.ts: the command line, and parallel runs of many seeds
// - options.ts: the options that a seed determines
// - cluster.ts, node.ts, disk.ts, process-supervisor.ts: the nodes, their disks and their processes
// - client-network.ts, listeners.ts: the path from a client to a node
// - workload-runner.ts, workload.ts, http-client.ts: the clients and their calls
// - coordination-workload.ts: watches, locks and TTLs
// - faults/, fault-budget.ts: the faults, and the limits on destructive ones
// - members/: simulated operators who change membership and placement
// - invariants/, disk-image.ts: the invariants, and the model of a disk that they use
// - liveness-phase.ts: the second phase
// - linearizability/: the checker for the clients' history
import { DEFAULT_SERVER_LIMITS } from '../../ts/server/limits.js';
import { Prng } from '../../ts/simulation/chance.js';
import { Trace } from '../../ts/simulation/trace.js';
import { NetworkFaults } from '../../ts/simulation/weather.js';
import { Atlas } from './atlas.js';
import { Callers } from './callers.js';
import { ClientNetwork } from './client-network.js';
import { Cluster } from './cluster.js';
import { failedOperation, type Trouble } from './excuses.js';
import { Fates } from './fates.js';
import { FAULT } from './faults/index.js';
import type { RunEvent, Stage } from './faults/stage.js';
import { type History, HistoryRecorder } from './linearizability/history.js';
import { Caretaker } from './members/caretaker.js';
import { Operator, type OperatorOptions } from './members/operator.js';
import { Placer } from './members/placer.js';
import type { RunOptions } from './options.js';
import { overhear } from './overhear.js';
import { Pace, settled } from './pace.js';
import { Processes } from './processes.js';
import { Recovery } from './recovery.js';
import type { Replica } from './replica.js';
import { replicaOptions } from './replica-options.js';
import { Services } from './services.js';
import { countCall, countLog, type Spans } from './spans.js';
import { Finding, Watch } from './watch.js';
import { Workload } from './workload.js';

export interface Outcome {
  readonly seed: number;
  /** The first violation or error. Null if there was none. */
  readonly finding: Error | null;
  readonly events: number;
  readonly simulatedMs: number;
  readonly operations: number;
  readonly elections: number;
  readonly faults: number;
  readonly spans: Spans;
  readonly hash: string;
  /** One history, or two if the cluster was recreated. */
  readonly chapters: readonly Chapter[];
}

/** The operations that clients ran against one cluster. */
export interface Chapter {
  readonly history: History;
  /** Whether the cluster may have several shards, in which case revisions increase only per key. */
  readonly isSharded: boolean;
  /** The same history, with unknown outcomes resolved from the log. */
  readonly settled: History;
}

const START_MS = 300;
/** How long the shards of a recreated cluster are split and moved. */
const PLACING_MS = 5_000;

export class Simulation implements Stage {
  readonly options: RunOptions;
  readonly chance: Prng;
  readonly cluster: Cluster;
  readonly weather: NetworkFaults;
  readonly clients: ClientNetwork;
  readonly callers: Callers;
  readonly trace: Trace;
  onEvent: ((event: RunEvent) => void) | undefined;
  // The next four fields are replaced when the cluster is recreated.
  atlas: Atlas;
  history: HistoryRecorder;
  watch = new Watch();
  #fates: Fates;
  readonly #chapters: Chapter[] = [];
  readonly #workload: Workload;
  readonly #pace: Pace;
  readonly #processes: Processes;
  readonly #operator: Operator;
  readonly #caretaker: Caretaker;
  readonly #placer: Placer;
  readonly #recovery: Recovery;
  readonly #services: Services;
  readonly #leaders = new Set<number>();
  readonly #spans: Spans = {};
  #faults = 0;
  #mended = false;

  constructor(options: RunOptions, write: ((line: string) => void) | null = null, onHistory?: (line: string) => void) {
    this.options = options;
    this.#fates = new Fates(options.sessionsMax);
    this.history = new HistoryRecorder(onHistory);
    this.chance = new Prng(options.seed, 'faults');
    const clocks = new Prng(options.seed, 'clocks');
    const disks = new Prng(options.seed, 'disks');
    const ids = Array.from({ length: options.replicas }, (_, i) => i + 1);
    const rates = new Map(ids.map((id) => [id, 1 + options.drift * (2 * clocks.next() - 1)]));
    this.cluster = new Cluster({
      ids,
      random: new Prng(options.seed, 'replicas').next,
      options: replicaOptions(options),
      sessionsMax: options.sessionsMax,
      rateOf: (id) => rates.get(id) ?? 1,
      diskMs: () => options.diskMs * (0.2 + disks.next()),
      watch: {
        touched: (replica) => this.watch.touched(replica),
        records: (slab, start, end) => this.#fates.note(slab, start, end),
        came: (holding, origin) => this.watch.came(holding, origin),
        born: (holding, birth) => this.watch.born(holding, birth),
        history: (group, index, term) => this.watch.history(group, index, term),
        onSubmit: (holding, submission) => this.watch.onSubmit(holding, submission),
        started: (holding, recovered) => this.watch.started(holding, recovered),
        stopping: (replica) => this.clients.stopping(replica),
        log: (replica, line, fields) => {
          this.trace.log(`node ${replica.id}: ${line}`);
          if (typeof fields.event === 'string') this.report({ ...fields, event: fields.event });
        },
      },
    });
    const { time } = this.cluster;
    this.trace = new Trace(() => time.now(), write);
    const patienceMs = 20_000 + 30 * options.electionTimeoutMs + options.timeoutMs;
    this.#pace = new Pace(time, () => this.watch.check(), patienceMs);
    this.#beginWatch();
    this.weather = new NetworkFaults(options, new Prng(options.seed, 'weather'));
    this.#processes = new Processes({
      cluster: this.cluster,
      clients: () => this.clients,
      newcomers: () => this.#operator.newcomers,
      chance: this.chance,
      trace: this.trace,
      task: (run) => this.task(run),
      fail: (invariant, what) => this.watch.fail(invariant, what),
    });
    const operator = this.#operatorOptions(ids);
    this.#operator = new Operator(operator);
    this.#caretaker = new Caretaker({ ...operator, chance: new Prng(options.seed, 'caretaker') }, this.#operator);
    this.#workload = new Workload(options, new Prng(options.seed, 'workload'));
    this.#placer = new Placer({
      stage: this,
      chance: new Prng(options.seed, 'placer'),
      everyMs: options.placeEveryMs,
      limits: { size: options.splitSize || null, load: options.splitLoad || null },
      keys: this.#workload.keys,
      note: (text) => this.trace.recordEvent(text),
    });
    this.atlas = this.#newAtlas();
    overhear(this.cluster, { weather: this.weather, trace: this.trace, watch: () => this.watch });
    const latency = new Prng(options.seed, 'client network');
    const latencyMs = (): number => options.clientLatencyMs * (0.5 + latency.next());
    const { trace, cluster } = this;
    this.clients = new ClientNetwork({
      time,
      trace,
      replicas: () => cluster.replicas,
      watch: {
        asked: (connection, frame) => this.watch.asked(connection, frame),
        answered: (connection, frame) => this.watch.answered(connection, frame),
      },
      latencyMs,
      limits: { ...DEFAULT_SERVER_LIMITS, pauseBytes: options.pauseBytes },
      random: new Prng(options.seed, 'servers').next,
      onSettle: this.#pace.settle,
    });
    const log = () => [...this.#fates.applied(this.watch.groups)];
    this.#services = new Services({ options, log, trace, onDefect: this.#onDefect });
    this.callers = this.#makeCallers(ids);
    this.#recovery = new Recovery({
      ...{ options, cluster, trace, chance: this.chance, processes: this.#processes, weather: this.weather },
      ...{
        clients: this.clients,
        callers: this.callers,
        operator: this.#operator,
        caretaker: this.#caretaker,
        placer: this.#placer,
        pace: this.#pace,
        services: this.#services,
      },
      atlas: () => this.atlas,
      watch: () => this.watch,
      keys: this.#workload.keys,
      onDefect: this.#onDefect,
    });
  }

  readonly #onDefect = (error: unknown): void => {
    const told = error instanceof Error ? (error.stack ?? error.message) : String(error);
    this.watch.finding ??= error instanceof Finding ? error : new Finding('Defect', told);
  };

  #operatorOptions(places: readonly number[]): OperatorOptions {
    return {
      stage: this,
      chance: new Prng(this.options.seed, 'operator'),
      places,
      everyMs: this.options.changeEveryMs,
      start: (replica) => {
        this.watch.add(replica);
        this.#processes.start(replica);
      },
      retire: (replica) => this.#processes.retire(replica),
      note: (text) => this.trace.recordEvent(text),
    };
  }

  #newAtlas(): Atlas {
    return new Atlas(
      this.cluster,
      () => this.#operator.isChanging || this.#caretaker.isChanging,
      () => this.watch.groups,
    );
  }

  get replicas(): readonly Replica[] {
    return this.cluster.replicas;
  }

  #makeCallers(ids: readonly number[]): Callers {
    return new Callers({
      options: this.options,
      time: this.cluster.time,
      chance: new Prng(this.options.seed, 'callers'),
      network: this.clients,
      workload: this.#workload,
      history: () => this.history,
      trace: this.trace,
      ids,
      onAnswered: (input, isHttp) => countCall(this.#spans, input, isHttp, (key) => this.watch.groupOf(key)),
      onConnected: (store, clock) => this.#services.start(store, clock),
      onSettle: this.#pace.settle,
      onDefect: this.#onDefect,
    });
  }

  #beginWatch(): void {
    this.watch.add(...this.replicas);
    this.watch.onChecked = (replica) => this.#look(replica);
  }

  get clientIds(): readonly number[] {
    return this.callers.ids;
  }

  // ---- Running

  async run(): Promise<Outcome> {
    const { time } = this.cluster;
    let finding: Error | null = null;
    try {
      await this.#play();
    } catch (error) {
      finding = error instanceof Error ? error : new Error(String(error));
      this.trace.log(`${finding.message}\n${this.cluster.describe()}`);
    }
    const { seed } = this.options;
    const [events, simulatedMs] = [time.eventsRun, time.now()];
    await this.#close();
    this.#endChapter();
    return {
      seed,
      finding: this.watch.finding ?? finding,
      events,
      simulatedMs,
      operations: this.callers.answered,
      elections: this.#leaders.size,
      faults: this.#faults,
      spans: this.#spans,
      hash: this.trace.hash,
      chapters: this.#chapters,
    };
  }

  #endChapter(): void {
    const history = this.history.operations();
    const isSharded = this.options.placeEveryMs > 0;
    const log = isSharded ? [...this.#fates.applied(this.watch.groups)] : [];
    countLog(this.#spans, log);
    for (const { batch } of log) this.watch.applied(batch);
    this.#chapters.push({ history, isSharded, settled: this.#fates.settle(history, this.watch.groups) });
  }

  async #play(): Promise<void> {
    const { options } = this;
    this.#startAll();
    this.callers.start();
    this.#operator.start();
    this.#placer.start();
    if (options.placeEveryMs > 0) this.#caretaker.start();
    if (options.faults.length > 0) this.#nextFault();
    await this.#pace.pass(options.safetyMs);
    this.#mended = true;
    this.#recovery.mend();
    await this.#recovery.recover();
    if (!options.anew) return;
    await this.#makeAnew();
    await this.#recovery.recover();
  }

  #startAll(): void {
    for (const replica of this.replicas)
      this.later(this.chance.between(0, START_MS), () => this.#processes.start(replica));
  }

  /** Deletes the cluster and creates a new one at the same addresses, while the clients keep running. */
  async #makeAnew(): Promise<void> {
    this.#endChapter();
    this.watch.check();
    this.trace.recordEvent('the cluster is recreated');
    this.report({ event: 'cluster-recreated' });
    await this.cluster.renew();
    this.history = new HistoryRecorder();
    this.watch = new Watch();
    this.#beginWatch();
    this.#fates = new Fates(this.options.sessionsMax);
    this.atlas = this.#newAtlas();
    this.#processes.abandoned = [];
    this.#startAll();
    this.callers.begin();
    if (this.options.placeEveryMs === 0) return;
    this.#placer.start();
    await this.#pace.pass(PLACING_MS);
    this.#placer.stop();
  }

  async #close(): Promise<void> {
    this.callers.stopped = true;
    this.#services.stop();
    this.#operator.newcomers.dismissAll();
    const closing = this.callers.close();
    for (let ms = 0; ms < 100; ms++) this.cluster.time.runTo(this.cluster.time.now() + 1);
    await settled();
    await this.cluster[Symbol.asyncDispose]();
    this.cluster.time.runTo(this.cluster.time.now() + 100);
    await closing;
  }

  /** Updates the simulator's bookkeeping after a node has processed an event, and handles the node's failure. */
  #look(replica: Replica): void {
    const { host, raft } = replica;
    if (raft !== null) replica.conf = raft.conf;
    if (!replica.hasBeenMember && host?.membership.state === 'member') replica.hasBeenMember = true;
    if (raft?.role === 'leader') this.#leaders.add(raft.term);
    if (replica.noteRepair()) this.atlas.regain(replica);
    if (replica.failed === null || replica.node === null) return;
    this.report({ event: 'replica-failed', operation: failedOperation(replica.failed) });
    this.#processes.failed(replica);
  }

  // ---- SimulationContext

  now(): number {
    return this.cluster.time.now();
  }

  later(ms: number, run: () => void): void {
    const { time } = this.cluster;
    time.at(time.now() + ms, run);
  }

  task(run: () => Promise<void>): void {
    this.#pace.task(run);
  }

  fell(replica: Replica, how: 'power' | 'process', ms: number): void {
    this.#processes.fell(replica, how, ms);
  }

  expectFailure(replica: Replica, trouble: Trouble): void {
    this.#processes.excuses.add(replica, trouble);
  }

  report(event: RunEvent): void {
    this.onEvent?.(event);
  }

  #nextFault(): void {
    this.later(this.chance.exponential(this.options.faultEveryMs), () => {
      if (this.#mended) return;
      const name = this.chance.pick(this.options.faults);
      const done = FAULT[name](this);
      if (done !== null) {
        this.#faults++;
        if (name === 'jump') this.#services.jumps++;
        this.trace.recordEvent(`fault ${name}: ${done}`);
        this.report({ event: 'fault', name });
      }
      this.#nextFault();
    });
  }
}
