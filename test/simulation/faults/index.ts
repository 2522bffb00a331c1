// Maps each fault's name to the function that injects it. names.ts describes the faults.

import type { Fault } from './context.js';
import {
  bitRot,
  failedWrite,
  fullDisk,
  hungDisk,
  noRoom,
  powerLoss,
  rollBackDirectory,
  shortWrite,
  slowDisk,
  wipeDisk,
} from './disk.js';
import { forceSnapshot } from './force-snapshot.js';
import { isolateSuccessiveLeaders, strandLeader, transferLeadership } from './leaders.js';
import type { FaultName } from './names.js';
import {
  clientPartition,
  clientReset,
  clog,
  flipBits,
  isolate,
  oneWayPartition,
  partitionInTwo,
  resetPeerConnection,
} from './network.js';
import { clockJump, crash, crashWhenBusy, lagPastCompaction, pause, setWallClock } from './process.js';
import { restartForwarder } from './restart-forwarder.js';
import { guessSession } from './session-attack.js';
import { rollingRestart, shutdown } from './shutdown.js';
import { damageStore, failedFlush, failedStoreWrite } from './store.js';

export const FAULT_INJECTORS: Readonly<Record<FaultName, Fault>> = {
  crash,
  'crash-when-busy': crashWhenBusy,
  'restart-forwarder': restartForwarder,
  'lag-past-compaction': lagPastCompaction,
  'one-way-partition': oneWayPartition,
  isolate,
  partition: partitionInTwo,
  clog,
  'isolate-leaders': isolateSuccessiveLeaders,
  'strand-leader': strandLeader,
  'transfer-leadership': transferLeadership,
  'flip-bits': flipBits,
  reset: resetPeerConnection,
  'client-partition': clientPartition,
  'client-reset': clientReset,
  pause,
  'clock-jump': clockJump,
  'wall-clock': setWallClock,
  'slow-disk': slowDisk,
  'hung-disk': hungDisk,
  'failed-write': failedWrite,
  'short-write': shortWrite,
  'full-disk': fullDisk,
  'no-room': noRoom,
  'store-write': failedStoreWrite,
  'store-flush': failedFlush,
  'store-damage': damageStore,
  'power-loss': powerLoss,
  'wipe-disk': wipeDisk,
  'bit-rot': bitRot,
  'rollback-data-dir': rollBackDirectory,
  shutdown,
  'rolling-restart': rollingRestart,
  'guess-session': guessSession,
  'force-snapshot': forceSnapshot,
};
