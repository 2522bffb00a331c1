// The entry point of `npm run test:simulate`.
import { main } from './main.js';

process.exitCode = await main(process.argv.slice(2));
