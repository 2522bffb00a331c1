// Replaces require-addon.js in a bundle, through the `module` condition of "imports" in package.json. A bundle cannot
// contain native code, so the addon is loaded at run time from an installed eraft package, in a way that bundlers do
// not follow.

export function requireAddon() {
  const { createRequire } = process.getBuiltinModule('node:module');
  // In a CommonJS bundle, `import.meta` is empty and `__filename` is the path of the bundle.
  return createRequire(import.meta.url ?? __filename)('eraft/native');
}
