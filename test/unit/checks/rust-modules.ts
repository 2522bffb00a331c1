// Finds the dependencies between the files of a Rust crate. It reads formatted source text, in which top-level items
// start in the first column.

/** One source file, without its comments, literals and unit tests. */
interface RustModule {
  readonly file: string;
  /** For example `['crate', 'wal', 'writer']`. */
  readonly path: readonly string[];
  readonly code: string;
  /** The paths of the `use` declarations, with the names that they bind. A glob import binds `*`. */
  readonly uses: readonly { name: string; path: string[] }[];
}

const COMMENT_OR_LITERAL = /\/\/.*|\/\*[\s\S]*?\*\/|\b[bc]?r(#*)"[\s\S]*?"\1|"(?:\\[\s\S]|[^"\\])*"|'(?:\\.|[^'\\])'/g;
const UNIT_TESTS = /^#\[cfg\(test\)\]\n(?:pub\S* )?mod \w+ \{$[\s\S]*?^\}/gm;
const USE = /\buse\s+([\w{][^;]*);/g;

/** Expands `a::{b, c::{d}}` to `a::b` and `a::c::d`. */
function expandUseTree(tree: string): string[] {
  const split = (list: string) => list.split(',').flatMap((item) => item.trim() || []);
  const expanded = tree.replace(/([\w:]*)\{([^{}]*)\}/, (_, prefix: string, list: string) =>
    split(list)
      .map((item) => prefix + item)
      .join(),
  );
  return expanded === tree ? split(tree) : expandUseTree(expanded);
}

function parseModule(file: string, text: string): RustModule {
  const code = text
    .replaceAll(COMMENT_OR_LITERAL, '')
    .replaceAll(UNIT_TESTS, '')
    .replaceAll(/\bpub\(in [^)]*\)/g, 'pub');
  const uses = [...code.matchAll(USE)]
    .flatMap(([, tree = '']) => expandUseTree(tree))
    .map((item) => {
      const [target = '', alias] = item.split(' as ');
      const path = target.replace(/::self$/, '').split('::');
      return { name: alias ?? path.at(-1) ?? '', path };
    });
  const path = file.replace(/^.*?\bsrc\//, 'crate/').replace(/(\/mod|\/lib)?\.rs$/, '');
  return { file, path: path.split('/'), code: code.replaceAll(USE, ''), uses };
}

export class RustCrate {
  readonly #modules = new Map<string, RustModule>();

  /** @param sources - The text of each file under the crate's `src/`. */
  constructor(sources: Iterable<readonly [file: string, text: string]>) {
    for (const [file, text] of sources) {
      const module = parseModule(file, text);
      this.#modules.set(module.path.join('::'), module);
    }
  }

  /** Maps each file to the other files that define the items that it names. `mod x;` names no item. */
  imports(): Map<string, string[]> {
    const graph = new Map<string, string[]>();
    for (const module of this.#modules.values()) {
      const inline = [...module.code.matchAll(/(?<!::)\b\w+(?:::\w+)+/g)].map(([path]) => path.split('::'));
      const targets = [...module.uses.map((use) => use.path), ...inline].flatMap((path) => {
        const target = this.#resolve(module, path);
        return target?.item === undefined || target.module === module ? [] : target.module.file;
      });
      graph.set(module.file, [...new Set(targets)]);
    }
    return graph;
  }

  /** Lists the inherent `impl` blocks that are not in the file that defines their type. */
  detachedImpls(): string[] {
    return [...this.#modules.values()].flatMap((module) =>
      [...module.code.matchAll(/^impl(?:<.*?>)? ([\w:]+)(?![^{]*\sfor\s)/gm)]
        .filter(([, type = '']) => (this.#resolve(module, type.split('::'))?.module ?? module) !== module)
        .map(([, type]) => `${module.file}: impl ${type}`),
    );
  }

  /** Follows a path through imports and re-exports. A name that is not found counts as an item of `module`. */
  #resolve(module: RustModule, path: readonly string[]): { module: RustModule; item?: string } | undefined {
    const [name, ...rest] = path;
    if (name === undefined) return { module };
    const keywords = new Map([
      ['crate', ['crate']],
      ['self', module.path],
      ['super', module.path.slice(0, -1)],
    ]);
    const next = this.#modules.get((keywords.get(name) ?? [...module.path, name]).join('::'));
    if (next !== undefined) return this.#resolve(next, rest);
    const use = module.uses.find((use) => use.name === name && name !== '*' && use.path[0] !== name);
    if (use === undefined) return { module, item: name };
    const target = this.#resolve(module, [...use.path, ...rest]);
    // An import that leads back to its own file comes from another crate.
    return target?.module === module ? undefined : target;
  }
}
