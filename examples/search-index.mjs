// Keeps a SQLite full-text index in step with the bucket "regions" (docs/watches-and-feeds.md#follow-a-bucket).
// Needs Node.js 26 or later, and the cluster's address in DYNAMOKV_ENDPOINTS.
import { DatabaseSync } from "node:sqlite";
import { setTimeout as sleep } from "node:timers/promises";
import { DynamoClient } from "dynamokv";

const [file, command, query] = process.argv.slice(2);
if (!(command === "sync" || command === "follow" || (command === "search" && query))) {
  console.error("usage: node search-index.mjs FILE sync | follow | search QUERY");
  process.exit(2);
}

const db = new DatabaseSync(file, { timeout: 10_000 });
db.exec(`
  PRAGMA journal_mode = WAL;
  CREATE TABLE IF NOT EXISTS feed (id INTEGER PRIMARY KEY, cursor TEXT);
  INSERT OR IGNORE INTO feed VALUES (1, NULL);

  -- One row for each sibling. A stale row is from before the cursor expired.
  CREATE TABLE IF NOT EXISTS region (id INTEGER PRIMARY KEY, key, name TEXT, expires REAL, stale DEFAULT false);
  CREATE INDEX IF NOT EXISTS region_key ON region (key);
  CREATE INDEX IF NOT EXISTS region_stale ON region (id) WHERE stale;

  CREATE VIRTUAL TABLE IF NOT EXISTS words USING fts5 (name);
  CREATE TRIGGER IF NOT EXISTS add_words AFTER INSERT ON region
    BEGIN INSERT INTO words (rowid, name) VALUES (new.id, new.name); END;
  CREATE TRIGGER IF NOT EXISTS remove_words AFTER DELETE ON region
    BEGIN DELETE FROM words WHERE rowid = old.id; END;
`);
const insert = db.prepare("INSERT INTO region (key, name, expires) VALUES (?, ?, ?)");
const remove = db.prepare("DELETE FROM region WHERE key = ?");
const moveCursor = db.prepare("UPDATE feed SET cursor = ? WHERE cursor IS ?");
let { cursor } = db.prepare("SELECT cursor FROM feed").get();

/** Changes the index and the cursor in one transaction, so that they agree after a crash. */
function commit(next, change) {
  db.exec("BEGIN IMMEDIATE");
  if (moveCursor.run(next, cursor).changes === 0) throw new Error(`another process is updating ${file}`);
  change();
  db.exec("COMMIT");
  cursor = next;
}

function apply({ records, more }) {
  for (const { key, sort, siblings } of records) {
    // The items of a key are not regions.
    if (sort !== undefined) continue;
    remove.run(key);
    for (const sibling of siblings)
      insert.run(key, nameOf(key, sibling), sibling.expires?.getTime() ?? Infinity);
  }
  // Every existing key has been reported by now, so the rows that are still stale are of deleted keys.
  if (!more) db.exec("DELETE FROM region WHERE stale");
}

/** Does not throw, because one bad value would stop the feed at the same page after every restart. */
function nameOf(key, sibling) {
  try {
    return sibling.json().name.trim();
  } catch {
    console.error(`${key} has no name`);
    return "";
  }
}

async function sync(client) {
  const onError = (error) => console.error(`retrying: ${error.message}`);
  for (;;) {
    try {
      for await (const page of client.changes("regions", { after: cursor ?? undefined, onError })) {
        commit(page.next, () => apply(page));
        if (!page.more && command === "sync") return;
      }
    } catch (error) {
      if (error.code === "cursor_expired") {
        console.error(`rebuilding: ${error.message}`);
        commit(null, () => db.exec("UPDATE region SET stale = true"));
      } else if (error.retriable || error.code === "changes_not_enabled") {
        // Nodes learn one by one that the feed is on.
        onError(error);
      } else throw error;
      await sleep(1_000);
    }
  }
}

function search() {
  // The feed reports an expired key late, so the query applies the expiry times.
  const matches = db.prepare(`
    SELECT key, region.name FROM words (?) JOIN region ON id = words.rowid
    WHERE expires > ? ORDER BY rank, key`);
  for (const { key, name } of matches.all(query, Date.now())) console.log(key, name);
}

if (command === "search") search();
else await sync(DynamoClient.fromBinding());
