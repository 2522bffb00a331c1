// `eraft completion`: prints a shell script that completes commands and flags.
import { Argument, type Command, type Option } from 'commander';
import { type CommandAction, EXIT, type ExitCode } from '../exit.js';
import { type Io, write } from '../io.js';

interface CommandCompletion {
  readonly name: string;
  readonly description: string;
  /** The subcommands and flags that may follow the command. */
  readonly candidates: readonly string[];
}

function listCompletions(program: Command): CommandCompletion[] {
  return program.commands.map((command) => ({
    name: command.name(),
    description: command.description(),
    candidates: [
      ...new Set([...command.commands.map((subcommand) => subcommand.name()), ...collectFlags(command), '--help']),
    ],
  }));
}

function collectFlags(command: Command): string[] {
  const ownFlags = command.options.filter((option) => !option.hidden).flatMap(longFlags);
  return [...ownFlags, ...command.commands.flatMap(collectFlags)];
}

/** Returns the long flags of an option. If an option has two long names, commander stores the first one in `short`. */
function longFlags({ short, long }: Option): string[] {
  return [short, long].filter((flag) => flag?.startsWith('--')) as string[];
}

function bashScript(completions: readonly CommandCompletion[]): string {
  const cases = completions.map(({ name, candidates }) => `    ${name}) words="${candidates.join(' ')}" ;;`).join('\n');
  return `# eraft completion for bash: source <(eraft completion bash)
_eraft() {
  local current="\${COMP_WORDS[COMP_CWORD]}" words
  case "\${COMP_WORDS[1]}" in
${cases}
    *) words="" ;;
  esac
  if [ "$COMP_CWORD" -eq 1 ]; then words="${completions.map(({ name }) => name).join(' ')} --help --version"; fi
  COMPREPLY=($(compgen -W "$words" -- "$current"))
}
complete -o default -F _eraft eraft
`;
}

function zshScript(completions: readonly CommandCompletion[]): string {
  const names = completions
    .map(({ name, description }) => `    '${name}:${description.replaceAll("'", '').replaceAll(':', ' -')}'`)
    .join('\n');
  const cases = completions
    .map(({ name, candidates }) => `    ${name}) compadd -- ${candidates.join(' ')} ;;`)
    .join('\n');
  return `#compdef eraft
# eraft completion for zsh: eraft completion zsh > "\${fpath[1]}/_eraft"
_eraft() {
  local -a commands
  commands=(
${names}
  )
  if (( CURRENT == 2 )); then
    _describe 'command' commands
    return
  fi
  case "\${words[2]}" in
${cases}
  esac
  _files
}
compdef _eraft eraft
`;
}

function fishArgument(word: string): string {
  return word.startsWith('--') ? `-l ${word.slice(2)}` : `-a ${word}`;
}

function fishScript(completions: readonly CommandCompletion[]): string {
  const lines = completions.flatMap(({ name, description, candidates }) => [
    `complete -c eraft -n __fish_use_subcommand -a ${name} -d '${description.replaceAll("'", '')}'`,
    ...candidates.map((word) => `complete -c eraft -n '__fish_seen_subcommand_from ${name}' ${fishArgument(word)}`),
  ]);
  return `# eraft completion for fish: eraft completion fish > ~/.config/fish/completions/eraft.fish\n${lines.join('\n')}\n`;
}

const SHELLS = { bash: bashScript, zsh: zshScript, fish: fishScript } as const;

async function completion(program: Command, shell: keyof typeof SHELLS, io: Io): Promise<ExitCode> {
  await write(io.stdout, SHELLS[shell](listCompletions(program)));
  return EXIT.ok;
}

export function addCompletionCommand(program: Command, io: Io, run: (action: CommandAction) => void): void {
  program
    .command('completion')
    .addArgument(new Argument('<shell>', 'the shell that will load the script').choices(Object.keys(SHELLS)))
    .description('print a shell completion script')
    .action((shell: keyof typeof SHELLS) => run(() => completion(program, shell, io)));
}
