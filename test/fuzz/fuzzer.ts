// The mutation fuzzer. fast-check picks an input from the corpus and a sequence of mutations. A mutation is kept if the
// decoder accepts its result, so inputs drift far from the sample. A failing sequence is shrunk to the mutations that
// cause the failure.
import assert from 'node:assert/strict';
import { fc } from '../support/fast-check.js';
import { bufferOf, type Decoder, examine, FINDINGS, withCode } from './decoder.js';
import { edited } from './edits.js';

export interface Plan {
  readonly seed: number;
  readonly executions: number;
  /** The invariants are checked for one in this many accepted inputs, because checking is much slower than decoding. */
  readonly examineEvery: number;
  /** Called with each input before it is decoded. */
  readonly onInput?: (input: Buffer) => void;
}

export interface Tally {
  executions: number;
  accepted: number;
}

const WALK = fc.array(fc.noBias(fc.noShrink(fc.nat())), { maxLength: 128, size: 'max' });
const WALKS_AT_ONCE = 8;
const isBadRequest = withCode('ERAFT_BAD_REQUEST');

/** Fuzzes one decoder. On a finding, rejects with an error whose message has the input as a line for corpus.txt. */
export async function fuzz(name: string, d: Decoder, plan: Plan): Promise<Tally> {
  const tally = { executions: 0, accepted: 0 };
  /**
   * Decodes one input and returns whether it was accepted. Returns a promise only when necessary, because a promise
   * costs more than most decoders.
   */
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
  for (const [i, sample] of corpus.entries()) assert.ok(await run(sample), `${name} rejects its own sample ${i}`);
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
