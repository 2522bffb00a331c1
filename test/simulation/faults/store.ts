import { type Fault, pickImportant, type Stage, span } from './stage.js';

/**
 * The engine retries a failed store write several times. The small counts are hidden by that; the large one stops the
 * node.
 */
const REFUSALS = [1, 3, 1_000] as const;

function refuse(stage: Stage, writes: number, flushes: number): string | null {
  const victim = pickImportant(stage);
  if (victim === null) return null;
  const { memory } = victim;
  stage.expectFailure(victim, 'store');
  victim.failStore(writes, flushes);
  stage.later(span(stage), () => {
    if (victim.memory === memory) victim.failStore(0, 0);
  });
  return `the store of node ${victim.id} fails the next ${writes} writes and ${flushes} flushes`;
}

export const failedStoreWrite: Fault = (stage) => refuse(stage, stage.chance.pick(REFUSALS), 0);
export const failedFlush: Fault = (stage) => refuse(stage, 0, 1);
