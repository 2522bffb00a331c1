// The library behind the tuple codec. The build inlines it here as an ES module, because its CommonJS code would
// fail in an application that is bundled as an ES module.
export { pack, unpack } from 'fdb-tuple';
