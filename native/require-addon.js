// Loads the addon on the first call. The path is a literal, so that tools which collect the files of a deployment, such
// as the standalone output of Next.js, find the addon. Bundlers use require-addon.bundled.mjs instead.
exports.requireAddon = () => require('./index.js');

// Loads a file or package as index.js would, which discards the codes of the errors.
exports.requireBesideAddon = (id) => module.require(id);
