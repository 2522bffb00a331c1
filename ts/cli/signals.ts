// SIGHUP handling. The signal means that the terminal was closed.
//
// `nohup` sets SIGHUP to be ignored, but Node.js resets all signal dispositions at startup, so that setting is lost.
// `nohup` also redirects terminal output to a file, which can still be detected. So a process stops on SIGHUP only if
// it writes to a terminal.

function writesToTerminal(): boolean {
  return process.stdout.isTTY === true || process.stderr.isTTY === true;
}

/** Returns the signals that should stop this process. */
export function stopSignals(): readonly NodeJS.Signals[] {
  return writesToTerminal() ? ['SIGTERM', 'SIGINT', 'SIGHUP'] : ['SIGTERM', 'SIGINT'];
}

/** Installs an empty listener unless the process writes to a terminal. Without a listener, Node.js exits on SIGHUP. */
export function ignoreSighupIfDetached(): void {
  if (!writesToTerminal()) process.on('SIGHUP', () => undefined);
}
