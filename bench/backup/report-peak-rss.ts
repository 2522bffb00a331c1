// Preloaded into a command, to print its peak resident set size when it exits. The `maxRSS` of `process.resourceUsage`
// is not used, because a child process inherits it from its parent.
import { readFileSync, writeSync } from 'node:fs';

process.once('exit', () => writeSync(2, `\n${/^VmHWM:.*/m.exec(readFileSync('/proc/self/status', 'utf8'))?.[0]}\n`));
