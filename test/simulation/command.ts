// The entry point of `npm run test:simulate`.

// The product reads the variable when it is loaded, so the import must come later. Worker processes inherit it.
process.env.ERAFT_DEBUG_ASSERTIONS = '1';
const { main } = await import('./main.js');

process.exitCode = await main(process.argv.slice(2));
