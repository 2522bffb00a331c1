// fast-check draws walks: an input of the corpus, and edits. An edit is kept if the decoder accepts it, so inputs get far from their
// sample. A walk that fails is shrunk to the edits that matter.
import assert from 'node:assert/strict';
import { fc } from '../support/fast-check.js';
import { bufferOf, type Decoder, examine, FINDINGS, withCode } from './decoder.js';
import { edited } from './edits.js';

export interface Plan {
  readonly seed: number;
  readonly executions: number;
  /** One of so many accepted inputs is examined. That takes much longer than to decode it. */
  readonly examineEvery: number;
  /** Before it is decoded. */
  readonly onInput?: (input: Buffer) => void;
}

export interface Tally {
  executions: number;
  accepted: number;
}

const WALK = fc.array(fc.noBias(fc.noShrink(fc.nat())), { maxLength: 128, size: 'max' });
const WALKS_AT_ONCE = 8;
const isBadRequest = withCode('ERAFT_BAD_REQUEST');

/** @throws Error (rejects) with the input as a line for the corpus */
export async function fuzz(name: string, d: Decoder, plan: Plan): Promise<Tally> {
  const tally = { executions: 0, accepted: 0 };
  /** A promise only where it has to be: one costs more than most decoders. */
  const run = (input: Buffer, isExamined = true): boolean | Promise<boolean> => {
    const found = (cause: unknown): never => {
      throw new Error(`${cause}\nfor test/fuzz/corpus.txt: ${name}:${input.toString('hex')}`, { cause });
    };
    const refused = (error: unknown): boolean => !(d.isRefusal ?? isBadRequest)(error) && found(error);
    const decoded = (value: unknown): boolean | Promise<boolean> => {
      if (value === undefined) return false;
      tally.accepted++;
      return !isExamined || examine(d, input, value).then(() => true, found);
    };
    tally.executions++;
    plan.onInput?.(input);
    try {
      const value = d.decode(input);
      return value instanceof Promise ? value.then(decoded, refused) : decoded(value);
    } catch (error) {
      return refused(error);
    }
  };

  const corpus = d.samples.map(bufferOf);
  for (const [i, sample] of corpus.entries()) assert.ok(await run(sample), `${name} refuses its sample ${i}`);
  corpus.push(...FINDINGS.filter(([owner]) => owner === name).map(([, input]) => input));
  for (const input of corpus)
    for (let end = input.length; end >= 0; end--) await run(Buffer.from(input.subarray(0, end)));

  const isText = typeof d.samples[0] === 'string';
  const walk = fc.asyncProperty(fc.constantFrom(...corpus), fc.noBias(WALK), async (first, edits) => {
    let input = first;
    for (const edit of edits) {
      const next = edited(input, edit, corpus, isText);
      const isAccepted = run(next, edit % plan.examineEvery === 0);
      if (isAccepted instanceof Promise ? await isAccepted : isAccepted) input = next;
    }
  });
  const enough = tally.executions + plan.executions;
  for (let seed = plan.seed; tally.executions < enough; seed++) {
    const { failed, errorInstance } = await fc.check(walk, { seed, numRuns: WALKS_AT_ONCE });
    if (failed) throw errorInstance;
  }
  return tally;
}
