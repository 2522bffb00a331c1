// Fuzz targets for operator input: addresses and option values.
import assert from 'node:assert/strict';
import { bytes, integer, labels, type OptionType, peers } from '../../../ts/cli/config/option-types.js';
import { isEndpoint, parseEndpoints } from '../../../ts/client/transport/endpoints.js';
import { parseHostPort } from '../../../ts/transport/address.js';
import { type Decoder, decoder, hasErrorCode, type Target } from '../decoder.js';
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

export const SETTINGS: Target = {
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
