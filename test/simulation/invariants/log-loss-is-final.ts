import { basename, dirname } from 'node:path';
import type { GroupContext, Invariant } from '../group-checker.js';
import type { LogLossReport, SimulatedNode } from '../node.js';

/**
 * A node that has stopped with ERAFT_LOG_LOST never starts again, even after a power failure at that moment. It must
 * therefore have made the reason durable before it failed.
 *
 * A refused start leaves the evidence as it is. It changes no file of a corrupt log, which `eraft recover` may need,
 * and records no incarnation in a directory that was rolled back.
 *
 * Source: the safety argument in ts/multiraft/membership/incarnations.ts; docs/how-to/operate/replace-node.md.
 */
export class LogLossIsFinal implements Invariant {
  readonly #context: Pick<GroupContext, 'fail'>;
  readonly #stopped = new WeakSet<SimulatedNode>();

  constructor(context: Pick<GroupContext, 'fail'>) {
    this.#context = context;
  }

  onLogLost(node: SimulatedNode, report: LogLossReport): void {
    // A crash may still erase a detection, because it is not durable yet.
    if (report.kind === 'rollback-detected') return;
    this.#stopped.add(node);
    if (report.kind === 'failed') return;
    const changed = report.changedFiles.filter(node.bitRot === '' ? isIncarnationsFile : isLogFile);
    if (changed.length > 0)
      this.#context.fail('LogLossIsFinal', `the refused start of node ${node.id} changes ${changed.join(', ')}`);
  }

  onStarted(node: SimulatedNode): void {
    if (this.#stopped.has(node) && !node.wiped)
      this.#context.fail('LogLossIsFinal', `node ${node.id} starts although it had stopped with ERAFT_LOG_LOST`);
  }
}

const isIncarnationsFile = (path: string): boolean => basename(path) === 'incarnations';
const isLogFile = (path: string): boolean => basename(dirname(path)) === 'log';
