// The library behind the CBOR codec. The build inlines it here, so that an application does not install it.
export { decode, encode, rfc8949EncodeOptions } from 'cborg';
export { bigIntDecoder, bigNegIntDecoder, dateEncoder, structBigIntEncoder } from 'cborg/taglib';
