// The deterministic simulator. It runs a whole cluster in one process and in virtual time, and a seed determines the
// run.
//
// The real code under test is the Raft core, the multi-Raft layer, the wire protocol, the key-value service, access
// control, the server with its WebSocket, HTTP and Redis listeners, the client, and the storage engine, which runs
// without threads. Time, clocks, the network and disks are simulated. The disks are in memory, and lose unsynced writes
// in a crash.
//
// A run has two phases. The safety phase injects faults, and checks the invariants after every event. The liveness
// phase heals at least a quorum, and checks that the cluster converges, serves requests and has all acknowledged
// writes.
//
// Each component draws from its own random generator, derived from the seed and a label. The labels ('weather',
// 'caretaker' and so on) are arbitrary strings, but changing one changes every run.
//
// - main.ts, jobs.ts, profile-mix.ts: the command line, and parallel runs of many seeds
// - run-options.ts, options.ts, control-plane.ts: the options that a seed and a profile determine
// - cluster.ts, node.ts, disk.ts, process-supervisor.ts: the nodes, their disks and their processes
// - client-network.ts, listeners.ts: the path from a client to a node
// - workload-runner.ts, workload.ts, callback-transaction.ts, http-client.ts: the clients and their calls
// - coordination-workload.ts: watches, locks and TTLs
// - lease-workload.ts: reads under leases, and changes of their setting
// - redis-workload.ts, access-workload.ts: Redis pipelines, transactions and scripts; users and revocations
// - hot-range-workload.ts: reads that make shards split by load
// - queue-workload.ts: a job queue made of Redis collections
// - backup-workload.ts, restore-check.ts: backups during idempotent writes, and their restore
// - continuous-backup-workload.ts: continuous backup to an unreliable target
// - faults/, fault-budget.ts: the faults, and the limits on destructive ones
// - members/: simulated administrators who change the membership, replace and upgrade nodes, and split and move shards
// - divergence/: replicas whose data is altered, and their repair
// - overlaps/: starts operations and faults during the phases of long operations, and counts those pairs
// - shard-copies.ts, store-condition.ts: which nodes have an intact copy of each shard
// - invariants/, disk-image.ts: the invariants, and the model of a disk that they use
// - liveness-phase.ts, availability.ts, readiness-check.ts: the second phase
// - linearizability/: the checker for the clients' history

import { DEFAULT_SERVER_LIMITS } from '../../ts/server/limits.js';
import { Prng } from '../../ts/simulation/prng.js';
import { Trace } from '../../ts/simulation/trace.js';
import { MemoryTarget } from '../support/memory-target.js';
import { AccessWorkload } from './access-workload.js';
import { BackupWorkload, type TakenBackup } from './backup-workload.js';
import { startBudgetWorkload } from './budget-workload.js';
import { startCachedScanWorkload } from './cached-scan-workload.js';
import { CallbackTransaction } from './callback-transaction.js';
import { ClientLoops, type WorkloadDeps } from './client-loops.js';
import { ClientNetwork } from './client-network.js';
import { Cluster } from './cluster.js';
import { type BackupHistory, ContinuousBackupWorkload } from './continuous-backup-workload.js';
import { CoordinationWorkload } from './coordination-workload.js';
import { addCount, type CrossShardCounts, countCall, countLoggedCommands, spansShards } from './cross-shard-counts.js';
import { AlteredData } from './divergence/altered-data.js';
import { DivergenceRepairer } from './divergence/repairer.js';
import { failedOperation, type InjectedFault } from './expected-failures.js';
import { FaultBudget } from './fault-budget.js';
import type { RunEvent, SimulationContext } from './faults/context.js';
import { FAULT_INJECTORS } from './faults/index.js';
import type { FaultName } from './faults/names.js';
import { disturbStart } from './faults/start.js';
import { withdrawStoreDamage } from './faults/store.js';
import { startHotRangeWorkload } from './hot-range-workload.js';
import { InvariantChecker, Violation } from './invariant-checker.js';
import { LeaseWorkload } from './lease-workload.js';
import { type History, HistoryRecorder } from './linearizability/history.js';
import { LivenessPhase } from './liveness-phase.js';
import { MembershipChanger, type MembershipChangerDeps } from './members/membership-changer.js';
import { NodeReplacer } from './members/node-replacer.js';
import { PlacementChanger } from './members/placement-changer.js';
import { RollingUpgrader } from './members/rolling-upgrader.js';
import { CorruptingNetworkFaults } from './network-faults.js';
import type { SimulatedNode } from './node.js';
import { nodeLabels, nodeOptions, ROOT_TOKEN } from './node-options.js';
import { OutcomeResolver } from './outcome-resolver.js';
import type { PairCounts } from './overlaps/coverage.js';
import { kindOfFault } from './overlaps/names.js';
import { observePhases } from './overlaps/phases.js';
import { Rollbacks } from './overlaps/rollbacks.js';
import { OverlapScheduler } from './overlaps/scheduler.js';
import { Starters } from './overlaps/starters.js';
import { installPeerNetworkHooks } from './peer-network-hooks.js';
import { PipelineWorkload } from './pipeline-workload.js';
import { PopWorkload } from './pop-workload.js';
import { ProcessSupervisor } from './process-supervisor.js';
import { QueueWorkload } from './queue-workload.js';
import { ReadinessCheck } from './readiness-check.js';
import { RedisWorkload } from './redis-workload.js';
import type { RunOptions } from './run-options.js';
import { ShardCopies } from './shard-copies.js';
import { RecoveryNotPromised, runRealTurn, TimeStepper } from './time-stepper.js';
import { Workload, type WorkloadRequest } from './workload.js';
import { WorkloadRunner } from './workload-runner.js';

export interface SimulationOutcome {
  readonly seed: number;
  /** The first invariant violation or unexpected error. Null if there was none. */
  readonly violation: Error | null;
  /** The number of scheduled events that ran in virtual time. */
  readonly events: number;
  readonly simulatedMs: number;
  /** The number of client operations that succeeded. */
  readonly operations: number;
  readonly elections: number;
  readonly faults: number;
  readonly longOperations: number;
  /** True if the faults have left a state from which no recovery is promised, and none has followed. */
  readonly hasExcusedStall: boolean;
  /** Statistics on the operations that involved several shards. */
  readonly crossShardCounts: CrossShardCounts;
  /** How often each operation or fault started during each phase of a long operation. */
  readonly pairs: PairCounts;
  /** A hash of the run's trace, which is equal for identical runs. */
  readonly hash: string;
  /** One history, or two if the cluster was recreated. */
  readonly histories: readonly ClusterHistory[];
  /** The backups to restore. */
  readonly backups: readonly TakenBackup[];
  readonly backupHistory: BackupHistory;
}

/** The operations that clients ran against one cluster. */
export interface ClusterHistory {
  readonly history: History;
  /** Whether the cluster may have several shards. Revisions then increase only per key. */
  readonly isSharded: boolean;
  /**
   * The same history, in which the committed log was used to decide whether each write with unknown outcome took
   * effect.
   */
  readonly resolved: History;
}

/** The nodes start at random times within this interval. */
const START_SPREAD_MS = 300;
/** How long the simulator keeps splitting and moving shards in a recreated cluster. */
const PLACEMENT_AFTER_RECREATION_MS = 5_000;
/** The slowest clock then runs 80.2 % as fast as the fastest, just within what read leases assume. */
const LEASE_DRIFT_MAX = 0.11;

/** Draws the speed of a node's clock, which is off by up to the fraction `drift`. */
function drawClockRate({ drift, readLeaseMs }: RunOptions, prng: Prng): number {
  const deviation = 2 * prng.next() - 1;
  return 1 + (readLeaseMs > 0 ? Math.min(drift, LEASE_DRIFT_MAX) * Math.sign(deviation) : drift * deviation);
}

export class Simulation implements SimulationContext {
  readonly options: RunOptions;
  /** The random generator for faults. */
  readonly prng: Prng;
  readonly cluster: Cluster;
  readonly networkFaults: CorruptingNetworkFaults;
  readonly clientNetwork: ClientNetwork;
  readonly workloadRunner: WorkloadRunner;
  readonly trace: Trace;
  /** Receives notable events of the run, such as injected faults and the nodes' log events. */
  onEvent: ((event: RunEvent) => void) | undefined;
  // The next four fields are replaced when the cluster is recreated.
  faultBudget: FaultBudget;
  history: HistoryRecorder;
  checker: InvariantChecker;
  #outcomeResolver: OutcomeResolver;
  readonly #histories: ClusterHistory[] = [];
  readonly #workload: Workload;
  /** Advances virtual time, and checks the invariants after each event. */
  readonly #stepper: TimeStepper;
  readonly #supervisor: ProcessSupervisor;
  // The next fields are the simulated administrators.
  readonly #membershipChanger: MembershipChanger;
  readonly #nodeReplacer: NodeReplacer;
  readonly #placementChanger: PlacementChanger;
  readonly #upgrader: RollingUpgrader;
  readonly #repairer: DivergenceRepairer;
  readonly #alteredData: AlteredData;
  readonly #livenessPhase: LivenessPhase;
  /** The workload of watches, locks and TTLs. */
  readonly #coordination: CoordinationWorkload;
  /** Runs the workloads that accompany the main one, such as the backup and Redis workloads. */
  readonly #loops: ClientLoops;
  readonly #accessWorkload: AccessWorkload;
  readonly #backupWorkload: BackupWorkload;
  readonly #continuousBackup: ContinuousBackupWorkload;
  readonly #copies = this.#createShardCopies();
  readonly #overlaps: OverlapScheduler;
  readonly #rollbacks: Rollbacks;
  #nextObservationAt = 0;
  #hasEndedEarly = false;
  /** The terms in which the meta group had a leader. */
  readonly #leaderTerms = new Set<number>();
  readonly #crossShardCounts: CrossShardCounts = {};
  readonly #injectedFaults: FaultName[] = [];
  /** True once the safety phase has ended. No more faults are injected then. */
  isHealed = false;
  targets: readonly SimulatedNode[] = [];

  constructor(
    options: RunOptions,
    writeLogLine: ((line: string) => void) | null = null,
    writeHistoryLine?: (line: string) => void,
  ) {
    this.options = options;
    this.checker = new InvariantChecker(options.deepCheckEvery);
    this.#outcomeResolver = new OutcomeResolver(options.sessionsMax);
    this.history = new HistoryRecorder(writeHistoryLine);
    this.prng = new Prng(options.seed, 'faults');
    const ids = Array.from({ length: options.nodes }, (_, i) => i + 1);
    const backupTarget = new MemoryTarget();
    this.cluster = this.#createCluster(ids, backupTarget);
    const { time } = this.cluster;
    this.trace = new Trace(() => time.now(), writeLogLine);
    // A generous bound on recovery in the liveness phase: 20 s of slack, 30 elections, and one client timeout.
    const livenessTimeoutMs = 20_000 + 30 * options.electionTimeoutMs + options.timeoutMs;
    this.#stepper = new TimeStepper(time, () => this.#afterEvent(), livenessTimeoutMs);
    this.#attachChecker();
    this.networkFaults = new CorruptingNetworkFaults(options, new Prng(options.seed, 'weather'));
    const startPrng = new Prng(options.seed, 'start faults');
    this.#supervisor = new ProcessSupervisor({
      cluster: this.cluster,
      clientNetwork: () => this.clientNetwork,
      joiningNodes: () => this.#membershipChanger.joiningNodes,
      prng: this.prng,
      trace: this.trace,
      enqueueTask: (run) => this.enqueueTask(run),
      onStartRequested: (node) => this.#rollbacks.onStartRequested(node),
      beforeStart: (node) => {
        const fault = disturbStart(this, startPrng, node);
        if (fault !== null) this.trace.recordEvent(fault);
      },
      onVersionRefused: (node) => this.#upgrader.onVersionRefused(node),
      report: (event) => this.report(event),
      fail: (invariant, message) => this.checker.fail(invariant, message),
    });
    const membershipDeps = this.#membershipDeps(ids);
    this.#membershipChanger = new MembershipChanger(membershipDeps);
    this.#nodeReplacer = new NodeReplacer(
      { ...membershipDeps, prng: new Prng(options.seed, 'caretaker') },
      this.#membershipChanger,
    );
    this.#upgrader = new RollingUpgrader({ ...membershipDeps, prng: new Prng(options.seed, 'upgrades') });
    this.#workload = new Workload(options, new Prng(options.seed, 'workload'));
    this.#placementChanger = new PlacementChanger({
      sim: this,
      prng: new Prng(options.seed, 'placer'),
      utilizationPrng: new Prng(options.seed, 'utilization'),
      meanIntervalMs: options.placementEveryMs,
      splitAllKeys: options.splitAllKeys,
      splitLimits: { size: options.splitSize || null, load: options.splitLoad || null }, // null disables a limit
      splitKeys: this.#workload.keys,
      trace: (text) => this.trace.recordEvent(text),
    });
    const divergenceDeps = { ...membershipDeps, checker: () => this.checker, copies: this.#copies };
    this.#repairer = new DivergenceRepairer({
      ...divergenceDeps,
      placementChanger: this.#placementChanger,
      prng: new Prng(options.seed, 'repairs'),
    });
    this.#alteredData = new AlteredData(divergenceDeps);
    this.faultBudget = this.#createFaultBudget();
    installPeerNetworkHooks(this.cluster, {
      networkFaults: this.networkFaults,
      trace: this.trace,
      checker: () => this.checker,
    });
    this.clientNetwork = this.#createClientNetwork();
    const appliedCommands = () => [...this.#outcomeResolver.appliedCommands(this.checker.groups)];
    this.#coordination = new CoordinationWorkload({
      options,
      appliedCommands,
      trace: this.trace,
      now: () => this.now(),
      nodes: () => this.nodes,
      onUnexpectedError: this.#onUnexpectedError,
    });
    this.workloadRunner = this.#createWorkloadRunner(ids);
    this.#loops = new ClientLoops(time, new Prng(options.seed, 'loops'), this.#onUnexpectedError);
    const hasLostData = (node: SimulatedNode): boolean => this.faultBudget.isLost(node);
    this.#accessWorkload = new AccessWorkload({ ...this.#workloadDeps, hasLostData });
    this.#backupWorkload = new BackupWorkload(this.#workloadDeps);
    this.#continuousBackup = new ContinuousBackupWorkload(this.#workloadDeps, this, backupTarget);
    this.#rollbacks = this.#createRollbacks();
    this.#overlaps = this.#createOverlapScheduler();
    this.#livenessPhase = this.#createLivenessPhase();
  }

  readonly #onUnexpectedError = (error: unknown): void => {
    const details = error instanceof Error ? (error.stack ?? error.message) : String(error);
    this.checker.violation ??= error instanceof Violation ? error : new Violation('UnexpectedError', details);
  };

  #createCluster(ids: readonly number[], backupTarget: MemoryTarget): Cluster {
    const { options } = this;
    const clockPrng = new Prng(options.seed, 'clocks');
    const diskPrng = new Prng(options.seed, 'disks');
    const clockRates = new Map(ids.map((id) => [id, drawClockRate(options, clockPrng)]));
    return new Cluster({
      ids,
      random: new Prng(options.seed, 'replicas').next,
      options: { ...nodeOptions(options), environment: { openBackupTarget: () => backupTarget } },
      labelsOf: (machineId) => nodeLabels(options, machineId),
      sessionsMax: options.sessionsMax,
      clockRateOf: (id) => clockRates.get(id) ?? 1,
      // The latency of a disk operation: 0.2 to 1.2 times the configured value.
      diskMs: () => options.diskMs * (0.2 + diskPrng.next()),
      bulkDelayMs: () =>
        this.isHealed || options.bulkDelayMs === 0 ? 0 : diskPrng.between(0, 2 * options.bulkDelayMs),
      observer: {
        onActivity: (node) => this.checker.onActivity(node),
        onRecords: (records, start, end) => this.#outcomeResolver.addRecords(records, start, end),
        onReplicaCreated: (replica, origin) => {
          this.checker.onReplicaCreated(replica, origin);
          this.#alteredData.onReplicaCreated(replica, origin);
        },
        onSnapshot: (node, event) => this.#alteredData.onSnapshot(node, event),
        onSplit: (replica, child) => this.checker.onSplit(replica, child),
        entriesUpTo: (group, index, term) => this.checker.entriesUpTo(group, index, term),
        onSubmit: (replica, submission) => this.checker.onSubmit(replica, submission),
        onRecovered: (replica, recovered) => this.checker.onRecovered(replica, recovered),
        onStarted: (node) => this.checker.onStarted(node),
        onLogLost: (node, report) => {
          this.checker.onLogLost(node, report);
          this.report({ event: 'log-lost', kind: report.kind });
        },
        onStopping: (node) => this.clientNetwork.onNodeStopping(node),
        onLog: (node, line, fields) => {
          this.trace.log(`node ${node.id}: ${line}`);
          this.#nextObservationAt = 0;
          if (typeof fields.event === 'string') this.report({ ...fields, event: fields.event });
        },
      },
    });
  }

  #createClientNetwork(): ClientNetwork {
    const { options, cluster, trace } = this;
    const latencyPrng = new Prng(options.seed, 'client network');
    const latencyMs = (): number => options.clientLatencyMs * (0.5 + latencyPrng.next());
    return new ClientNetwork({
      time: cluster.time,
      trace,
      nodes: () => cluster.nodes,
      checker: {
        onRequest: (connection, frame) => this.checker.onRequest(connection, frame),
        onResponse: (connection, frame) => this.checker.onResponse(connection, frame),
      },
      latencyMs,
      directReads: options.directReads,
      // Idempotency keys must outlast the jump from virtual to real time in restore-check.ts.
      limits: { ...DEFAULT_SERVER_LIMITS, pauseBytes: options.pauseBytes, idempotencyRetentionMs: 2 ** 50 },
      random: new Prng(options.seed, 'servers').next,
    });
  }

  #createLivenessPhase(): LivenessPhase {
    const { options, cluster, trace } = this;
    return new LivenessPhase({
      options,
      cluster,
      trace,
      prng: this.prng,
      supervisor: this.#supervisor,
      networkFaults: this.networkFaults,
      clientNetwork: this.clientNetwork,
      workloadRunner: this.workloadRunner,
      membershipChanger: this.#membershipChanger,
      nodeReplacer: this.#nodeReplacer,
      placementChanger: this.#placementChanger,
      repairer: this.#repairer,
      upgrader: this.#upgrader,
      stepper: this.#stepper,
      coordination: this.#coordination,
      faultBudget: () => this.faultBudget,
      checker: () => this.checker,
      copies: this.#copies,
      withdrawDamage: (node) => this.#withdrawDamage(node),
      report: (event) => this.report(event),
      keys: this.#workload.keys,
      loops: this.#loops,
      readiness: this.#createReadinessCheck(),
    });
  }

  #membershipDeps(initialMachines: readonly number[]): MembershipChangerDeps {
    return {
      sim: this,
      prng: new Prng(this.options.seed, 'operator'),
      initialMachines,
      meanIntervalMs: this.options.membershipEveryMs,
      startNode: (node) => {
        this.checker.addNodes(node);
        this.#upgrader.onNodeAdded(node);
        this.#supervisor.start(node);
      },
      discard: (node) => this.#supervisor.discard(node),
      fail: (invariant, message) => this.checker.fail(invariant, message),
      trace: (text) => this.trace.recordEvent(text),
    };
  }

  get #workloadDeps(): WorkloadDeps {
    const { options, clientNetwork: network } = this;
    return { options, network, loops: this.#loops, nodes: () => this.nodes, report: (event) => this.report(event) };
  }

  #createReadinessCheck(): ReadinessCheck {
    return new ReadinessCheck({
      ...this.#workloadDeps,
      stepper: this.#stepper,
      checker: () => this.checker,
      isLost: (node) => this.faultBudget.isLost(node),
      splitKeys: this.#workload.keys,
      token: () => this.#accessWorkload.applicationToken ?? ROOT_TOKEN,
    });
  }

  #createFaultBudget(): FaultBudget {
    return new FaultBudget(
      this.cluster,
      () => this.#membershipChanger.isChanging || this.#nodeReplacer.isChanging,
      () => this.checker.groups,
      this.#copies,
    );
  }

  #createShardCopies(): ShardCopies {
    return new ShardCopies({
      nodes: () => this.nodes,
      groups: () => this.checker.groups,
      isShardLost: (group) => this.faultBudget.isShardLost(group),
      isLost: (node) => this.faultBudget.isLost(node),
      withdrawDamage: (node) => this.#withdrawDamage(node),
      fail: (invariant, message) => this.checker.fail(invariant, message),
    });
  }

  #withdrawDamage(node: SimulatedNode): void {
    this.trace.recordEvent(`the damage to the store of node ${node.id} is withdrawn`);
    withdrawStoreDamage(this, node);
  }

  #createRollbacks(): Rollbacks {
    return new Rollbacks({
      sim: this,
      prng: new Prng(this.options.seed, 'rollbacks'),
      discard: (node) => this.#supervisor.discard(node),
      onRestored: () => this.#overlaps.onStarted('rollback'),
      trace: (text) => this.trace.recordEvent(text),
    });
  }

  #createOverlapScheduler(): OverlapScheduler {
    const prng = new Prng(this.options.seed, 'overlap scheduler');
    const starters = new Starters({
      sim: this,
      prng,
      checker: () => this.checker,
      copies: this.#copies,
      supervisor: this.#supervisor,
      rollbacks: this.#rollbacks,
      placementChanger: this.#placementChanger,
      membershipChanger: this.#membershipChanger,
      alteredData: this.#alteredData,
      upgrader: this.#upgrader,
      backupWorkload: this.#backupWorkload,
      splitKeys: this.#workload.keys,
      injectFault: (name, targets) => this.injectFault(name, targets),
      trace: (text) => this.trace.recordEvent(text),
    });
    return new OverlapScheduler({
      sim: this,
      prng,
      start: (activity, focus) => starters.start(activity, focus),
      trace: (text) => this.trace.log(text),
    });
  }

  get nodes(): readonly SimulatedNode[] {
    return this.cluster.nodes;
  }

  #createWorkloadRunner(nodeIds: readonly number[]): WorkloadRunner {
    return new WorkloadRunner({
      options: this.options,
      time: this.cluster.time,
      prng: new Prng(this.options.seed, 'callers'),
      network: this.clientNetwork,
      workload: this.#workload,
      history: () => this.history,
      trace: this.trace,
      nodeIds,
      onSuccess: (request, isHttp) => this.#countSuccess(request, isHttp),
      onConnected: (store, clock) => this.#coordination.start(store, clock),
      onUnexpectedError: this.#onUnexpectedError,
    });
  }

  #countSuccess(request: WorkloadRequest, isHttp: boolean): void {
    const isCrossShard = spansShards(request.input, (key) => this.checker.groupOf(key));
    if (request instanceof CallbackTransaction) {
      this.report({ event: 'callback-transaction', ...request.summary, isCrossShard });
      if (isCrossShard) addCount(this.#crossShardCounts, 'callback transactions');
    } else if (isCrossShard) countCall(this.#crossShardCounts, request.input, isHttp);
  }

  #attachChecker(): void {
    this.checker.addNodes(...this.nodes);
    this.checker.onChecked = (node) => this.#updateNodeState(node);
  }

  /** Whether shards are split and moved in this run. */
  get #isSharded(): boolean {
    return this.options.placementEveryMs > 0;
  }

  get clientIds(): readonly number[] {
    return this.workloadRunner.clientIds;
  }

  // ---- Running

  async run(): Promise<SimulationOutcome> {
    const { time } = this.cluster;
    let violation: Error | null = null;
    try {
      await this.#runPhases().catch((error) => this.#endEarly(error));
    } catch (error) {
      violation = this.checker.violation ?? (error instanceof Error ? error : new Error(String(error)));
      this.trace.log(`${violation.message}\n${this.cluster.describe()}`);
    }
    const { seed } = this.options;
    const [events, simulatedMs] = [time.eventsRun, time.now()];
    await this.#close(/* hasFailed */ violation !== null);
    this.#finishHistory();
    return {
      seed,
      violation: violation ?? this.checker.violation,
      events,
      simulatedMs,
      operations: this.workloadRunner.succeeded,
      elections: this.#leaderTerms.size,
      faults: this.#injectedFaults.length,
      longOperations: this.#overlaps.longOperations,
      hasExcusedStall: this.#hasEndedEarly || this.#livenessPhase.hasExcusedStall,
      crossShardCounts: this.#crossShardCounts,
      pairs: this.#overlaps.pairs,
      hash: this.trace.hash,
      histories: this.#histories,
      backups: this.#backupWorkload.backups,
      backupHistory: this.#continuousBackup.history,
    };
  }

  /**
   * Adds the current cluster's history to `#histories`. In a sharded run, also passes the applied batches to the
   * checker.
   */
  #finishHistory(): void {
    const history = this.history.operations();
    const isSharded = this.#isSharded;
    const appliedCommands = isSharded ? [...this.#outcomeResolver.appliedCommands(this.checker.groups)] : [];
    countLoggedCommands(this.#crossShardCounts, appliedCommands);
    for (const { batch } of appliedCommands) this.checker.onBatchApplied(batch);
    this.#histories.push({ history, isSharded, resolved: this.#outcomeResolver.resolve(history, this.checker.groups) });
  }

  /** If no recovery is promised, skips the remaining checks of liveness and the final reads. Rethrows other errors. */
  async #endEarly(error: unknown): Promise<void> {
    if (!(error instanceof RecoveryNotPromised)) throw error;
    this.#repairer.stop();
    this.#hasEndedEarly = true;
    this.trace.recordEvent(`the run ends without a recovery: ${error.message}`);
    await this.#coordination.finish(this.#stepper, /* mayWait */ false);
    this.checker.runDeepChecks(this.nodes.filter(({ running }) => running));
  }

  async #runPhases(): Promise<void> {
    const { options } = this;
    this.#startAll();
    this.#startWorkloads();
    this.#membershipChanger.start();
    this.#placementChanger.start();
    if (this.#isSharded) this.#nodeReplacer.start();
    if (options.faults.length > 0) this.#scheduleNextFault();
    this.#upgrader.start();
    this.#alteredData.start();
    this.#repairer.start();
    this.#overlaps.start();
    await this.#stepper.runFor(options.safetyMs);
    this.isHealed = true;
    this.#livenessPhase.healFaults();
    await this.#livenessPhase.awaitRecovery();
    if (!options.recreateCluster) return;
    await this.#recreateCluster();
    await this.#livenessPhase.awaitRecovery();
  }

  #startWorkloads(): void {
    this.workloadRunner.start();
    this.#coordination.startHttpWatcher(this.clientNetwork, this.#loops.processOf(1), () => this.nodes);
    this.#accessWorkload.start();
    this.#backupWorkload.start();
    this.#continuousBackup.start();
    new QueueWorkload(this.#workloadDeps).start();
    new PopWorkload(this.#workloadDeps).start();
    new RedisWorkload(this.#workloadDeps).start();
    startBudgetWorkload(this, this.#workloadDeps);
    startHotRangeWorkload({ sim: this, checker: () => this.checker, keys: this.#workload.keys });
    const groupOf = (key: string): number => this.checker.groupOf(key);
    new PipelineWorkload(this.#workloadDeps, groupOf).start();
    new LeaseWorkload({ sim: this, history: this.history, keys: this.#workload.keys, groupOf }).start();
    startCachedScanWorkload({ sim: this, history: this.history, keys: this.#workload.keys });
  }

  #startAll(): void {
    for (const node of this.nodes)
      this.schedule(this.prng.between(0, START_SPREAD_MS), () => this.#supervisor.start(node));
  }

  /** Deletes the cluster and creates a new one at the same addresses, while the clients keep running. */
  async #recreateCluster(): Promise<void> {
    this.#finishHistory();
    this.checker.check();
    this.trace.recordEvent('the cluster is recreated');
    this.report({ event: 'cluster-recreated' });
    await this.cluster.recreate();
    this.#accessWorkload.reset();
    this.history = new HistoryRecorder();
    this.checker = new InvariantChecker(this.options.deepCheckEvery);
    this.#attachChecker();
    this.#outcomeResolver = new OutcomeResolver(this.options.sessionsMax);
    this.faultBudget = this.#createFaultBudget();
    // The liveness phase may have left a minority down. In the new cluster, all nodes start.
    this.#supervisor.keptDown = [];
    this.#startAll();
    this.workloadRunner.startCallers();
    if (this.options.placementEveryMs === 0) return;
    this.#placementChanger.start();
    await this.#stepper.runFor(PLACEMENT_AFTER_RECREATION_MS);
    this.#placementChanger.stop();
  }

  /**
   * Shuts everything down. Advances virtual time briefly, so that the timers which clients and nodes need for closing
   * can fire.
   */
  async #close(hasFailed: boolean): Promise<void> {
    this.workloadRunner.stopped = true;
    this.#coordination.stop();
    this.#loops.stop();
    const closing = this.workloadRunner.close();
    // The nodes still commit and apply entries, so the checker must keep recording them.
    if (!hasFailed) await this.#stepper.runFor(100).catch(this.#onUnexpectedError);
    await this.#membershipChanger.joiningNodes.cancelAll();
    await runRealTurn();
    this.#supervisor.close();
    await this.cluster[Symbol.asyncDispose]();
    // Each step of a client's `close` waits for a timer, which it sets only after the previous step.
    let isClosed = false;
    const closed = closing.finally(() => (isClosed = true));
    do {
      this.cluster.time.runTo(this.cluster.time.now() + 100);
      await runRealTurn();
    } while (!isClosed);
    await closed;
  }

  #afterEvent(): void {
    if (this.now() >= this.#nextObservationAt) this.#observe();
    this.checker.check();
  }

  #observe(): void {
    const { nodes, checker } = this;
    this.#nextObservationAt = this.now() + this.options.observeEveryMs;
    for (const node of nodes) node.observeStore();
    // With a single shard, a wiped node keeps running for the whole run, unless a log is lost too.
    if (nodes.some(({ hasLostLog }) => hasLostLog)) this.#nodeReplacer.start();
    this.#alteredData.observe();
    this.#copies.check();
    if (this.isHealed) return;
    const requestedCountOf = (group: number) => this.#placementChanger.requestedCountOf(group);
    const isBackupRunning = this.#backupWorkload.isDownloading;
    this.#overlaps.update([
      ...observePhases({ nodes, groups: checker.groups, copies: this.#copies, requestedCountOf, isBackupRunning }),
      ...this.#repairer.phases,
      ...this.#upgrader.phases,
    ]);
  }

  /**
   * Updates the simulator's bookkeeping after a node has processed an event. If the node has failed, tells the
   * supervisor.
   */
  #updateNodeState(node: SimulatedNode): void {
    // `raft` is the node's Raft core for the meta group. It is null while the node is down or has failed.
    const { multiRaft, raft } = node;
    if (raft !== null) node.conf = raft.conf;
    if (!node.hasBeenMember && multiRaft?.membership.state === 'member') node.hasBeenMember = true;
    if (raft?.role === 'leader') this.#leaderTerms.add(raft.term);
    this.#upgrader.observe(node);
    if (node.failure === null || node.kvNode === null) return;
    this.report({ event: 'replica-failed', operation: failedOperation(node.failure) });
    this.#supervisor.onNodeFailed(node);
  }

  // ---- SimulationContext

  now(): number {
    return this.cluster.time.now();
  }

  schedule(ms: number, run: () => void): void {
    const { time } = this.cluster;
    time.at(time.now() + ms, run);
  }

  enqueueTask(run: () => Promise<void>): void {
    this.#stepper.enqueueTask(run);
  }

  killAndRestart(node: SimulatedNode, mode: 'power' | 'process', restartAfterMs: number): void {
    this.#supervisor.killAndRestart(node, mode, restartAfterMs);
  }

  shutDownAndRestart(node: SimulatedNode, restartAfterMs: number): void {
    this.#supervisor.shutDownAndRestart(node, restartAfterMs);
  }

  faultCount(name: FaultName): number {
    return this.#injectedFaults.filter((injected) => injected === name).length;
  }

  expectFailure(node: SimulatedNode, fault: InjectedFault): void {
    this.#supervisor.expectedFailures.add(node, fault);
  }

  report(event: RunEvent): void {
    this.onEvent?.(event);
  }

  #scheduleNextFault(): void {
    this.schedule(this.prng.exponential(this.options.faultEveryMs), () => {
      if (this.isHealed) return;
      if (this.now() >= this.options.firstFaultMs) this.injectFault(this.prng.pick(this.options.faults));
      this.#scheduleNextFault();
    });
  }

  injectFault(name: FaultName, targets: readonly SimulatedNode[] = []): boolean {
    if (this.isHealed) return false;
    this.targets = targets;
    const description = FAULT_INJECTORS[name](this);
    this.targets = [];
    if (description === null) return false;
    this.#injectedFaults.push(name);
    if (name === 'clock-jump') this.#coordination.clockJumps++;
    this.trace.recordEvent(`fault ${name}: ${description}`);
    this.report({ event: 'fault', name });
    const kind = kindOfFault(name);
    if (kind !== undefined) this.#overlaps.onStarted(kind);
    return true;
  }
}
