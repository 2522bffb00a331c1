import { limitProcesses } from '../../../bench/lib/cgroup.js';
import { Workspace } from '../../../bench/lib/workspace.js';

/** Returns whether this user can limit the CPU time and the memory of processes, which usually takes root. */
export async function canSetLimits(): Promise<boolean> {
  await using workspace = Workspace.create('test');
  const { pid } = workspace.start('sleep', ['60']);
  try {
    limitProcesses(workspace, [pid], { controller: 'memory', bytes: 2 ** 30 });
    limitProcesses(workspace, [workspace.start('sleep', ['60']).pid], { controller: 'cpu', cores: 1 });
    return true;
  } catch {
    return false;
  }
}
