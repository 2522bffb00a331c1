import type { ShardFacts } from '../proto/group-words.js';

/**
 * What is known of a shard when both are true.
 *
 * Each part has an order of its own: who leads it knows best where it lives, leaders follow each other by terms, and a range only ever
 * shrinks. So it does not matter who tells what first, or twice: nodes that tell each other what they know end with the same.
 */
export function joined(a: ShardFacts, b: ShardFacts): ShardFacts {
  // An index of members is not the same everywhere: a snapshot brings them with its own.
  const { nodes, learners, conf, term, leader, over } = isLater(b, a) ? b : a;
  const { index, bytes } = b.index > a.index ? b : a;
  const origin = a.origin ?? b.origin;
  return {
    ...{ group: a.group, start: a.start, end: firstOf(a.end, b.end), system: a.system || b.system },
    ...{ nodes, learners, conf, leader, term, over: over || (a.term === b.term && (a.over || b.over)) },
    ...{ bytes, index, ...(origin && { origin }) },
  };
}

function isLater(a: ShardFacts, b: ShardFacts): boolean {
  return a.term === b.term ? a.conf > b.conf : a.term > b.term;
}

/** '' is behind all keys. */
function firstOf(a: string, b: string): string {
  if (a === '' || b === '') return a || b;
  return a < b ? a : b;
}
