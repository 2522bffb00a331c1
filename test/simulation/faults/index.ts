// Maps each fault's name to the function that injects it. names.ts describes the faults.

import type { Fault } from './context.js';
import {
  bitRot,
  failedWrite,
  fullDisk,
  hungDisk,
  powerLoss,
  rollBackDirectory,
  shortWrite,
  slowDisk,
  wipeDisk,
} from './disk.js';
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
import { clockJump, crash, crashWhenBusy, lagPastCompaction, pause } from './process.js';
import { restartForwarder } from './restart-forwarder.js';
import { guessSession } from './session-attack.js';
import { failedFlush, failedStoreWrite } from './store.js';

export const FAULT_INJECTORS: Readonly<Record<FaultName, Fault>> = {
  crash,
  ambush: crashWhenBusy,
  relive: restartForwarder,
  outrun: lagPastCompaction,
  cut: oneWayPartition,
  isolate,
  halves: partitionInTwo,
  clog,
  overthrow: isolateSuccessiveLeaders,
  strand: strandLeader,
  'hand-over': transferLeadership,
  flip: flipBits,
  reset: resetPeerConnection,
  'client-cut': clientPartition,
  'client-reset': clientReset,
  pause,
  jump: clockJump,
  'slow-disk': slowDisk,
  'hung-disk': hungDisk,
  'failed-write': failedWrite,
  'short-write': shortWrite,
  'full-disk': fullDisk,
  'store-write': failedStoreWrite,
  'store-flush': failedFlush,
  'power-loss': powerLoss,
  'emptied-disk': wipeDisk,
  'bit-rot': bitRot,
  'old-folder': rollBackDirectory,
  guess: guessSession,
};
