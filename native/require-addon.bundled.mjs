// Replaces require-addon.js in a bundle, through the `module` condition of "imports" in package.json. A bundle cannot
// contain native code, so the addon is loaded at run time from an installed eraft package, in a way that bundlers do
// not follow.

// In a CommonJS bundle, `import.meta` is empty and `__filename` is the path of the bundle.
const requireFrom = (path = import.meta.url ?? __filename) =>
  process.getBuiltinModule('node:module').createRequire(path);

export const requireAddon = () => requireFrom()('eraft/native');
export const requireBesideAddon = (id) => requireFrom(requireFrom().resolve('eraft/native'))(id);
