// The library behind the tuple codec. scripts/build.mjs inlines it here as an ES module, because its CommonJS code
// would fail in an application that is bundled as one.
export { pack, unpack } from 'fdb-tuple';
