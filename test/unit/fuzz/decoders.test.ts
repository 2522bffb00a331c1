// Fuzzes each TypeScript decoder briefly, and tests the fuzzer itself against deliberately faulty decoders.
import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { test } from 'node:test';
import { createAuthority, issueCertificate } from '../../../ts/cli/certificate-authority.js';
import { credentialsFromPem } from '../../../ts/tls/credentials.js';
import { type Decoder, hasErrorCode, streamDecoder } from '../../fuzz/decoder.js';
import { fuzz } from '../../fuzz/fuzzer.js';
import { TARGETS } from '../../fuzz/targets/index.js';
import { goldenFile } from '../../support/golden.js';
import { goldenErrors } from '../../support/messages.js';
import { SEED } from '../../support/seeds.js';

/** With `checkEvery: 1`, the fuzzer checks its invariants for every input that a decoder accepts. */
const fuzzOptions = { seed: SEED, executions: 2_000, checkEvery: 1 };
const goldenError = goldenErrors(goldenFile(import.meta.url));

for (const [name, decoder] of Object.values(TARGETS).flatMap((target) => Object.entries(target))) {
  test(`the ${name} decoder accepts or cleanly rejects every mutated input, ERAFT_SEED=${fuzzOptions.seed}`, async () => {
    const { accepted } = await fuzz(name, decoder, fuzzOptions);
    assert.ok(
      accepted > fuzzOptions.executions / 400,
      'almost no mutated input was accepted; the decoder under test may need to repair checksums',
    );
  });
}

test(`a mutated certificate is either loaded or rejected with ERAFT_TLS, ERAFT_SEED=${fuzzOptions.seed}`, async () => {
  const authority = await createAuthority();
  const { cert, key } = await issueCertificate(authority, { name: 'eraft-node-1', hosts: ['localhost'], days: 1 });
  const pems = { ca: authority.cert, cert, key };
  for (const part of ['ca', 'cert'] as const) {
    const pemOf = (der: Buffer): string =>
      `-----BEGIN CERTIFICATE-----\n${der.toString('base64')}\n-----END CERTIFICATE-----\n`;
    // Loads the credentials of node 1, with this certificate replaced by the DER bytes.
    const decode = (der: Buffer): number => credentialsFromPem({}, { ...pems, [part]: pemOf(der) }, 1).expiresAt;
    const { raw } = new X509Certificate(pems[part]);
    // A certificate has two adjacent dates of 12 digits and a Z. Overwrite the second, its expiry, with 12 other bytes.
    const invalidExpiry = Buffer.from(
      raw.toString('latin1').replace(/(?<=\d{12}Z..)\d{12}/s, 'not any date'),
      'latin1',
    );
    assert.throws(() => decode(invalidExpiry), goldenError(`invalid expiry date in ${part}`, 'ERAFT_TLS'));
    await fuzz(
      part,
      { samples: [raw], decode, isExpectedError: hasErrorCode('ERAFT_TLS') },
      { ...fuzzOptions, executions: 300 },
    );
  }
});

/**
 * Faulty decoders, each with the message that the fuzzer must report for it. In order, they throw an unexpected error,
 * produce too much output, read past the input, return an unsafe integer, fail to round-trip through `encode`, and
 * depend on how the input is split into chunks.
 */
const DEFECTS: readonly (readonly [RegExp, Omit<Decoder, 'samples'>])[] = [
  [/RangeError/, { decode: (input) => input.length > 0 && input.readUInt8(input[0]) }],
  [/OutputTooLarge/, { decode: (input) => Buffer.alloc(100 * (input[0] ?? 0)) }],
  [/ReadOutOfBounds/, { decode: ({ buffer, byteOffset, length }) => new Uint8Array(buffer)[byteOffset + length] ?? 0 }],
  [/UnsafeInteger/, { decode: (input) => 2 ** (input[0] ?? 0) }],
  [/strictly deep-equal/, { decode: (input) => input, encode: String }],
  [/strictly deep-equal/, streamDecoder((chunks) => chunks.join(''))],
];

test('the fuzzer detects each kind of defect in a faulty decoder', async () => {
  for (const [message, defect] of DEFECTS) {
    // The last two bytes are one UTF-8 character, which breaks if they are in different chunks.
    const samples = ['\0\xc3\xa9'];
    await assert.rejects(fuzz('defect', { samples, ...defect }, { ...fuzzOptions, seed: 1 }), message);
  }
});
