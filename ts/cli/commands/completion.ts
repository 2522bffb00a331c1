// `eraft completion`: prints a shell script that completes commands, flags, and values from a fixed set.
//
// Each script has the same table, from a context such as `eraft cluster set` or `eraft get --consistency` to the words
// that may follow. It finds the context by following the words of the command line that lead to another entry.
import type { CliCommand } from '../command.js';
import { type Io, write } from '../io.js';
import { Argument, type Command, type Option } from '../libraries/commander.js';

interface Completion {
  readonly context: string;
  /** Empty after a flag that takes any value. The shell then offers file names. */
  readonly candidates: readonly string[];
}

const namesOf = (command: Command): string[] => [command.name(), ...command.aliases()];

function listCompletions(command: Command, context = 'eraft'): Completion[] {
  const options = command.options.filter((option) => !option.hidden);
  const candidates = [
    ...command.commands.flatMap(namesOf),
    ...command.registeredArguments.flatMap(({ argChoices }) => argChoices ?? []),
    ...options.flatMap(({ long }) => long ?? []),
    '--help',
  ];
  const valueCompletions = options
    .filter(({ required }) => required)
    .map((option) => ({ context: `${context} ${option.long}`, candidates: valuesOf(option) }));
  const subcommandCompletions = command.commands.flatMap((subcommand) =>
    namesOf(subcommand).flatMap((name) => listCompletions(subcommand, `${context} ${name}`)),
  );
  return [{ context, candidates }, ...valueCompletions, ...subcommandCompletions];
}

/** Returns the choices of an option, which may be given by a placeholder such as `<linearizable|stale>`. */
function valuesOf({ argChoices, flags }: Option): string[] {
  return argChoices ?? /<([\w-]+(?:\|[\w-]+)+)>/.exec(flags)?.[1]?.split('|') ?? [];
}

/** Returns code for bash and zsh. `_eraft_lookup` sets `candidates` from the words between `eraft` and the cursor. */
function lookupFunctions(program: Command): string {
  const cases = listCompletions(program).map(
    ({ context, candidates }) => `    '${context}') candidates='${candidates.join(' ')}' ;;`,
  );
  return `_eraft_table() {
  case "$1" in
${cases.join('\n')}
    *) return 1 ;;
  esac
}
_eraft_lookup() {
  local prefix=eraft word=
  for word in "$@"; do
    if [[ "$word" == -- ]]; then candidates=; return; fi
    if [[ "$word" != -* ]] && _eraft_table "$prefix $word"; then prefix="$prefix $word"; fi
  done
  _eraft_table "$prefix $word" || _eraft_table "$prefix"
}`;
}

function bashScript(program: Command): string {
  return `# eraft completion for bash: source <(eraft completion bash)
${lookupFunctions(program)}
_eraft() {
  local candidates
  _eraft_lookup "\${COMP_WORDS[@]:1:COMP_CWORD-1}"
  COMPREPLY=($(compgen -W "$candidates" -- "\${COMP_WORDS[COMP_CWORD]}"))
}
complete -o default -F _eraft eraft
`;
}

/** Returns each top-level name with a description that can stand in single quotes. */
function describeCommands(program: Command): (readonly [name: string, description: string])[] {
  return program.commands.flatMap((command) =>
    namesOf(command).map((name) => [name, command.description().replaceAll("'", '')] as const),
  );
}

function zshScript(program: Command): string {
  const commands = describeCommands(program).map(([name, description]) => `    '${name}:${description}'`);
  return `#compdef eraft
# eraft completion for zsh: eraft completion zsh > "\${fpath[1]}/_eraft"
${lookupFunctions(program)}
_eraft() {
  local candidates
  local -a described=(
${commands.join('\n')}
  )
  if (( CURRENT == 2 )); then
    _describe 'command' described
    return
  fi
  _eraft_lookup "\${(@)words[2,CURRENT-1]}"
  compadd -- \${=candidates} || _files
}
if [[ "\${funcstack[1]}" == _eraft ]]; then _eraft; else compdef _eraft eraft; fi
`;
}

function fishScript(program: Command): string {
  const cases = listCompletions(program).map(
    ({ context, candidates }) => `    case '${context}'; echo '${candidates.join(' ')}'`,
  );
  const commands = describeCommands(program).map(
    ([name, description]) => `complete -c eraft -f -n __fish_use_subcommand -a ${name} -d '${description}'`,
  );
  return `# eraft completion for fish: eraft completion fish > ~/.config/fish/completions/eraft.fish
function __eraft_table
  switch $argv[1]
${cases.join('\n')}
    case '*'; return 1
  end
end
function __eraft_lookup
  set -l prefix eraft
  set -l words (commandline -opc)
  contains -- -- $words; and return
  for word in (string match -v -- '-*' $words)
    __eraft_table "$prefix $word" >/dev/null; and set prefix "$prefix $word"
  end
  __eraft_table "$prefix $words[-1]"; or __eraft_table $prefix
end
${commands.join('\n')}
complete -c eraft -n 'not __fish_use_subcommand' -a '(__eraft_lookup | string split -n " ")'
`;
}

const SHELLS = { bash: bashScript, zsh: zshScript, fish: fishScript } as const;

export function addCompletionCommand(program: CliCommand): void {
  program
    .command('completion')
    .addArgument(new Argument('<shell>', 'the shell that will load the script').choices(Object.keys(SHELLS)))
    .description('print a shell completion script')
    .run(async (shell: keyof typeof SHELLS, _flags: object, io: Io) => {
      await write(io.stdout, SHELLS[shell](program));
    });
}
