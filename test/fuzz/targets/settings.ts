// Fuzz targets for operator input: addresses, option values, and the files in a backup location.
import assert from 'node:assert/strict';
import { buffer } from 'node:stream/consumers';
import { parseTime } from '../../../ts/backup/restore/time.js';
import { parseBackupLocation } from '../../../ts/backup/target/location.js';
import { decodeFile, decodePositions, encodeObject, parseObjectName } from '../../../ts/backup/target/object-format.js';
import { bytes, integer, labels, type OptionType, peers } from '../../../ts/cli/config/option-types.js';
import { parseDuration } from '../../../ts/cli/duration.js';
import { UsageError } from '../../../ts/cli/exit.js';
import { parseLine } from '../../../ts/cli/transfer/json-lines.js';
import { isEndpoint, parseEndpoints } from '../../../ts/client/transport/endpoints.js';
import { parseHostPort } from '../../../ts/transport/address.js';
import { type Decoder, decoder, hasErrorCode, streamDecoder, type Target } from '../decoder.js';
import { textOf } from './helpers.js';

/**
 * Returns a decoder for one kind of option. Its round trip checks that the output of --print-config can be parsed
 * again.
 */
function optionDecoder(optionType: OptionType, ...samples: string[]): Decoder {
  return decoder({
    samples,
    decode: (text) => optionType.parse(textOf(text)),
    encode: optionType.format,
    isExpectedError: (error) => error?.constructor === Error,
  });
}

async function* streamOf(chunks: readonly Buffer[]): AsyncGenerator<Buffer> {
  yield* chunks;
}

/** Reads a backup object. A wrong final checksum is part of the result, so that mutated contents are accepted. */
async function readBackupObject(chunks: readonly Buffer[]): Promise<unknown> {
  const positions = await decodePositions('name', streamOf(chunks));
  const file: Uint8Array[] = [];
  try {
    for await (const chunk of decodeFile('name', streamOf(chunks))) file.push(chunk);
    return { positions, file: Buffer.concat(file) };
  } catch (error) {
    if (!hasErrorCode('ERAFT_DATA_DAMAGED')(error)) throw error;
    return { positions };
  }
}

export const SETTINGS: Target = {
  duration: decoder({
    samples: ['90s', '1500ms', '7d'],
    decode: (text) => parseDuration('duration', textOf(text), 'correct it'),
    isExpectedError: (error) => error instanceof UsageError,
    encode: (ms) => `${ms}ms`,
  }),
  time: decoder({
    samples: ['2026-03-14T09:30:00.250Z', '2026-03-14 10:30 +01:00'],
    decode: (text) => parseTime('--at', textOf(text)),
    isExpectedError: (error) => error instanceof UsageError,
  }),
  'import-line': decoder({
    samples: [
      '{"key":"a","value":{"base64":"/w=="},"ttlMs":5}',
      '{"key":"a","collection":"hash","elements":[["f","v"]]}',
    ],
    decode: (text) => parseLine(textOf(text)),
    isExpectedError: (error) => error instanceof SyntaxError,
  }),
  'backup-location': decoder({
    samples: ['/var/backups', 's3://bucket/a/b?endpoint=http://host:1&region=eu-1'],
    decode: (text) => parseBackupLocation(textOf(text)),
    isExpectedError: hasErrorCode('ERAFT_CONFIG'),
  }),
  'backup-object-name': decoder({
    samples: [`eraft.000000000001.1000.1001.${'c'.repeat(64)}-0000000a.0123456789abcdef.full`],
    decode: (text) => parseObjectName({ name: textOf(text), bytes: 0 }),
    check: ({ name }) => assert.ok(!name.includes('/')),
  }),
  'backup-object': decoder({
    samples: [await buffer(encodeObject('name', 'positions', streamOf([Buffer.alloc(20)])))],
    ...streamDecoder(readBackupObject),
    isExpectedError: hasErrorCode('ERAFT_DATA_DAMAGED'),
  }),
  address: decoder({
    samples: ['example.org:2470', '[::1]:0'],
    decode: (text) => parseHostPort(textOf(text)),
    encode: ({ host, port }) => `[${host}]:${port}`,
    isExpectedError: hasErrorCode('ERAFT_CONFIG'),
  }),
  endpoints: decoder({
    samples: ['a.b:1, [::1]:2460'],
    decode: (text) => parseEndpoints(textOf(text)),
    check: (endpoints) =>
      assert.ok(endpoints.every((endpoint) => isEndpoint(endpoint) && parseHostPort(endpoint).port > 0)),
    isExpectedError: hasErrorCode('ERAFT_CONFIG'),
  }),
  'option-integer': optionDecoder(integer(0), '1000'),
  'option-bytes': optionDecoder(bytes(0), '64MiB', '4096'),
  'option-peers': optionDecoder(peers, '1=a:1, 2=[::1]:2'),
  'option-labels': optionDecoder(labels, 'zone=a,machine=m-1'),
};
