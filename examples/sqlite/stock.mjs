// A state machine that keeps the stock of items in SQLite. A command is the JSON of `{ item, change }`.
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import Database from 'libsql';

const parse = (bytes) => JSON.parse(Buffer.from(bytes).toString());

// An exception would stop every node, so a malformed command must get a result.
function parseCommand(bytes) {
  try {
    return parse(bytes) ?? {};
  } catch {
    return {};
  }
}

export class Stock {
  #db;
  #sql;

  constructor(dir) {
    mkdirSync(dir, { recursive: true });
    const db = new Database(join(dir, 'stock.db'));
    // A commit needs no sync: eraft applies the commands again that a power failure has undone.
    db.exec(`PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;
      CREATE TABLE IF NOT EXISTS stock (item TEXT PRIMARY KEY, count INTEGER NOT NULL);
      CREATE TABLE IF NOT EXISTS applied AS SELECT 0 AS position`);
    this.#db = db;
    this.#sql = {
      position: db.prepare('SELECT position FROM applied'),
      setPosition: db.prepare('UPDATE applied SET position = ?'),
      count: db.prepare('SELECT count FROM stock WHERE item = ?'),
      setCount: db.prepare('REPLACE INTO stock VALUES (?, ?)'),
      page: db.prepare('SELECT item, count FROM stock WHERE item > ? ORDER BY item LIMIT 1000'),
    };
  }

  // One transaction changes the data and the position, so they agree after a crash.
  apply(commands, firstPosition) {
    return this.#db.transaction(() => {
      const { position } = this.#sql.position.get();
      this.#sql.setPosition.run(Math.max(position, firstPosition + commands.length - 1));
      return commands.map((command, i) => (firstPosition + i <= position ? null : this.#change(parseCommand(command))));
    })();
  }

  #change({ item, change }) {
    if (typeof item !== 'string' || !/^[\w-]+$/.test(item) || typeof change !== 'number') return { ok: false };
    const count = this.query(item) + change;
    if (!Number.isSafeInteger(count) || count < 0) return { ok: false };
    this.#sql.setCount.run(item, count);
    return { ok: true, count };
  }

  query(item) {
    return this.#sql.count.get(String(item))?.count ?? 0;
  }

  *snapshot() {
    yield JSON.stringify({ position: this.#sql.position.get().position });
    for (let rows = this.#sql.page.all(''); rows.length > 0; rows = this.#sql.page.all(rows.at(-1).item))
      yield JSON.stringify({ rows });
  }

  async restore(pieces) {
    try {
      this.#db.exec('BEGIN; DELETE FROM stock');
      for await (const piece of pieces) {
        const { position, rows = [] } = parse(piece);
        if (position !== undefined) this.#sql.setPosition.run(position);
        for (const { item, count } of rows) this.#sql.setCount.run(item, count);
      }
      this.#db.exec('COMMIT');
    } finally {
      this.#rollBack();
    }
  }

  #rollBack() {
    if (this.#db.open && this.#db.inTransaction) this.#db.exec('ROLLBACK');
  }

  [Symbol.dispose]() {
    this.#rollBack(); // A simulated crash can interrupt `restore`.
    this.#db.close();
  }
}
