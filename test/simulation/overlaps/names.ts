// The long operations, their phases, and the things that can start during a phase.

/** Each long operation with its phases. phases.ts observes them. */
export const PHASES = {
  rebuild: ['confirming', 'discarding', 'rebuilding'],
  replacement: ['stopped', 'draining'],
  split: ['committing', 'creating-replicas'],
  move: ['adding-learners', 'joint'],
  'replica-count': ['changing'],
  decommission: ['draining'],
  snapshot: ['sending', 'installing'],
  transaction: ['locked'],
  backup: ['downloading'],
  divergence: ['undetected', 'reported', 'rebuilding'],
  upgrade: ['restarting', 'mixed-versions', 'raising-level'],
  'dead-node': ['waiting', 'moving'],
} as const;

export type Operation = keyof typeof PHASES;
export type Phase = { [O in Operation]: `${O}/${(typeof PHASES)[O][number]}` }[Operation];

/** The faults that are aimed at an operation's nodes, by kind. ../faults/names.ts describes them. */
export const FAULTS_BY_KIND = {
  restart: ['crash', 'shutdown'],
  pause: ['pause'],
  partition: ['isolate'],
  'disk-fault': ['slow-disk', 'hung-disk', 'failed-write', 'power-loss', 'store-write'],
} as const;

/** A `rollback` takes several steps; see rollbacks.ts. */
export type FaultKind = keyof typeof FAULTS_BY_KIND | 'rollback';
/** An operation or a kind of fault. */
export type Activity = Operation | FaultKind;

export const OPERATIONS = Object.keys(PHASES) as readonly Operation[];
const SINGLE_FAULT_KINDS = Object.keys(FAULTS_BY_KIND) as readonly (keyof typeof FAULTS_BY_KIND)[];
export const FAULT_KINDS: readonly FaultKind[] = [...SINGLE_FAULT_KINDS, 'rollback'];
export const ACTIVITIES: readonly Activity[] = [...OPERATIONS, ...FAULT_KINDS];
/** The activities that only some control-plane runs have. */
const OPTIONAL_ACTIVITIES: readonly Activity[] = ['divergence', 'upgrade', 'dead-node', 'rollback'];
/** The activities of every run in which operations overlap. */
export const COMMON_ACTIVITIES = ACTIVITIES.filter((activity) => !OPTIONAL_ACTIVITIES.includes(activity));

export function isOperation(activity: Activity): activity is Operation {
  return activity in PHASES;
}

export function phasesOf(operation: Operation): readonly Phase[] {
  return PHASES[operation].map((phase) => `${operation}/${phase}` as Phase);
}

export function operationOf(phase: Phase): Operation {
  return phase.slice(0, phase.indexOf('/')) as Operation;
}

export function kindOfFault(name: string): FaultKind | undefined {
  return SINGLE_FAULT_KINDS.find((kind) => (FAULTS_BY_KIND[kind] as readonly string[]).includes(name));
}
