// Maps each fault's name to the function that injects it. names.ts describes the faults.
import {
  bitRot,
  emptiedDisk,
  failedWrite,
  fullDisk,
  hungDisk,
  oldFolder,
  powerLoss,
  shortWrite,
  slowDisk,
} from './disk.js';
import { handOver, overthrow, strand } from './leaders.js';
import type { FaultName } from './names.js';
import { clientCut, clientReset, clog, cut, flip, halves, isolate, reset } from './network.js';
import { ambush, crash, jump, outrun, pause } from './process.js';
import { relive } from './relive.js';
import type { Fault } from './stage.js';
import { failedFlush, failedStoreWrite } from './store.js';
import { guess } from './strangers.js';

export const FAULT: Readonly<Record<FaultName, Fault>> = {
  crash,
  ambush,
  relive,
  outrun,
  cut,
  isolate,
  halves,
  clog,
  overthrow,
  strand,
  'hand-over': handOver,
  flip,
  reset,
  'client-cut': clientCut,
  'client-reset': clientReset,
  pause,
  jump,
  'slow-disk': slowDisk,
  'hung-disk': hungDisk,
  'failed-write': failedWrite,
  'short-write': shortWrite,
  'full-disk': fullDisk,
  'store-write': failedStoreWrite,
  'store-flush': failedFlush,
  'power-loss': powerLoss,
  'emptied-disk': emptiedDisk,
  'bit-rot': bitRot,
  'old-folder': oldFolder,
  guess,
};
