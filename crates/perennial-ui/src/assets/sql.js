// Runs the editor's script through the SQL gateway, each time in a new session. Results are inserted only as text.
"use strict";

addEventListener("DOMContentLoaded", () => {
  const $ = (id) => document.getElementById(id);
  const editor = $("script"), batch = $("batch"), words = $("sql").dataset;
  // Rows that are kept and shown, and characters of a cell.
  const ROWS = 1000, CELL = 10000;
  const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
  const element = (name, className, ...children) => {
    const node = document.createElement(name);
    if (className) node.className = className;
    node.append(...children);
    return node;
  };

  // A POST is not repeated: a statement whose response was lost may have been accepted.
  const call = async (method, path, body) => {
    const deadline = Date.now() + (method === "POST" ? 0 : 30000);
    for (;;) {
      const options = { method: "POST", body: JSON.stringify(body), keepalive: method === "DELETE", signal: AbortSignal.timeout(45000) };
      const response = await fetch("ui/sql/gateway?" + new URLSearchParams({ method, path }), options).catch(() => null);
      const answer = await response?.json().catch(() => null);
      if (response?.ok && answer) return answer;
      const refused = response?.status >= 400 && response.status < 500;
      if (refused || Date.now() >= deadline) throw new Error(answer?.errors?.[0] ?? (refused ? `HTTP ${response.status}` : words.lost));
      await sleep(300);
    }
  };

  // Each statement is padded to its place in the script, so that errors have the editor's lines and columns.
  const statements = (script) => {
    const found = [];
    let start = -1, inSet = false, previous = "";
    const add = (end) => {
      const lines = script.slice(0, start).split("\n");
      if (start >= 0) found.push("\n".repeat(lines.length - 1) + " ".repeat([...lines.at(-1)].length) + script.slice(start, end));
      start = -1;
    };
    for (const { 0: token, index } of script.matchAll(/--.*|\/\*[^]*?\*\/|'[^']*'?|`[^`]*`?|"[^"]*"?|\w+|\S/g)) {
      if (/^(--|\/\*)/.test(token)) continue;
      const word = token.toUpperCase();
      if (word === "SET" && previous === "STATEMENT") inSet = true;
      if (word === "END" && (previous === ";" || previous === "BEGIN")) inSet = false;
      if (word === ";" && !inSet) add(index);
      else if (start < 0) start = index;
      previous = word;
    }
    add(script.length);
    return found;
  };

  // Compares rows by the query's ORDER BY, which the gateway gives in the comments of the columns.
  const comparator = (columns) => {
    const keys = columns.flatMap(({ comment, logicalType }, index) => {
      const [, rank, direction, nulls] = /^sort key (\d+): (ASC|DESC) NULLS (FIRST|LAST)$/.exec(comment ?? "") ?? [];
      const value = /^(\w*INT|INTEGER|DECIMAL|FLOAT|DOUBLE)$/.test(logicalType.type) ? Number : String;
      return rank ? [{ rank, index, value, sign: direction === "ASC" ? 1 : -1, ofNull: nulls === "FIRST" ? -1 : 1 }] : [];
    }).sort((one, other) => one.rank - other.rank);
    return (one, other) => keys.reduce((order, { index, value, sign, ofNull }) => {
      const a = one.fields[index], b = other.fields[index];
      if (order || a === null || b === null) return order || ofNull * ((a === null) - (b === null));
      return sign * ((value(a) > value(b)) - (value(a) < value(b)));
    }, 0);
  };

  // The latest rows of a changelog, or the first ones in batch mode. An update keeps the place of its row.
  const table = ({ results: { columns }, jobID, isQueryResult }, isBatch) => {
    const body = element("tbody"), count = element("span", "muted");
    const heading = element("div", "row apart", count);
    if (jobID) heading.append(Object.assign(element("a", "", `${words.job} ${jobID.slice(0, 8)}`), { href: `ui/jobs/${jobID}` }));
    const head = element("thead", "", element("tr", "", ...columns.map(({ name }) => element("th", "", name))));
    const frame = Object.assign(element("div", "wide", element("table", "mono", head, body)), { tabIndex: 0 });
    $("results").append(element("div", "card", heading, frame));
    const cell = (value) => value === null ? element("td", "muted", "NULL")
      : element("td", "", isQueryResult && value.length > CELL ? value.slice(0, CELL) + "…" : value);
    const compare = comparator(columns);
    let rows = [], total = 0, gap = -1;
    return (changes) => {
      for (const { kind, fields } of changes) {
        const key = JSON.stringify(fields), adds = kind === "INSERT" || kind === "UPDATE_AFTER";
        total += adds ? 1 : -1;
        if (adds) rows.splice(kind === "UPDATE_AFTER" && gap >= 0 ? gap : rows.length, 0, { key, fields });
        gap = adds ? -1 : rows.findLastIndex((row) => row.key === key);
        if (gap >= 0) rows.splice(gap, 1);
      }
      // The script may have returned to streaming mode, and then its changes need the latest rows.
      isBatch &&= changes.every(({ kind }) => kind === "INSERT");
      rows = isBatch ? rows.slice(0, ROWS) : rows.slice(-ROWS);
      if (changes.length) body.replaceChildren(...[...rows].sort(compare).map((row) => row.node ??= element("tr", "", ...row.fields.map(cell))));
      if (isQueryResult) count.textContent = `${words.rows}: ${total}` + (total > rows.length ? ` (${isBatch ? words.first : words.shown}: ${rows.length})` : "");
    };
  };

  const showError = ({ message }, script) => {
    $("error").textContent = message;
    $("error").hidden = false;
    const [, line, column, marks] = /--> <statement>:(\d+):(\d+)\n.*\n.*?(\^+)/.exec(message) ?? [];
    if (!line || script !== editor.value) return;
    const lines = script.split("\n");
    const start = [...lines.slice(0, line - 1), [...lines[line - 1]].slice(0, column - 1).join("")].join("\n").length;
    editor.focus();
    editor.setSelectionRange(start, start + marks.length);
  };

  let current;
  const sessions = new Set();
  // A session that is not closed here expires.
  const close = (run) => {
    const session = run?.session;
    if (session) call("DELETE", session).then(() => sessions.delete(session), () => {});
    if (run) run.session = null;
  };
  const finish = (text) => {
    close(current);
    current = null;
    $("stop").disabled = true;
    $("progress").textContent = text;
  };
  const execute = async (run, body) => {
    const { operationHandle } = await call("POST", `${run.session}/statements`, body);
    let path = `${run.session}/operations/${operationHandle}/result/0?rowFormat=PLAIN_TEXT`, add;
    while (path && run === current) {
      const page = await call("GET", path);
      if (run !== current) return;
      if (page.resultKind === "SUCCESS_WITH_CONTENT") (add ??= table(page, run.isBatch))(page.results.data);
      path = page.nextResultUri?.replace(/^.*\/sessions/, "");
      // Backpressure keeps a fast query at a pace that the page can draw.
      if (page.isQueryResult) await sleep(100);
    }
  };
  const start = async (script, explains) => {
    finish(words.running);
    const run = current = { isBatch: batch.checked };
    $("stop").disabled = false;
    $("error").hidden = true;
    $("results").replaceChildren();
    try {
      const properties = run.isBatch ? { "execution.runtime-mode": "batch" } : {};
      run.session = "/" + (await call("POST", "", { properties })).sessionHandle;
      sessions.add(run.session);
      const bodies = explains ? [{ statement: script, executionConfig: { "sql-gateway.dry-run": "true" } }]
        : statements(script).map((statement) => ({ statement }));
      for (const body of bodies) if (run === current) await execute(run, body);
      if (run === current) finish(words.done);
    } catch (error) {
      if (run === current) finish(""), showError(error, script);
    }
    close(run);
  };

  addEventListener("click", ({ target }) => {
    if (target.id === "run" || target.id === "explain") start(editor.value, target.id === "explain");
    else if (target.id === "stop") finish(words.stopped);
    else if (target.dataset?.show) start(target.dataset.show, false);
    else if (target.dataset?.script) editor.select(), insert(editor, target.dataset.script);
  });
  editor.addEventListener("keydown", (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) event.preventDefault(), start(editor.value, false);
  });
  addEventListener("pagehide", () => finish(""));

  // The draft may contain passwords, so it is stored only as long as the tab is open.
  const DRAFT = `sql-draft ${document.baseURI}`, MODE = `sql-batch ${document.baseURI}`;
  try {
    editor.value = sessionStorage.getItem(DRAFT) ?? editor.value;
    editor.dispatchEvent(new Event("input"));
    editor.addEventListener("input", () => sessionStorage.setItem(DRAFT, editor.value));
    batch.checked = sessionStorage.getItem(MODE) === "true";
    batch.addEventListener("change", () => sessionStorage.setItem(MODE, batch.checked));
  } catch {
    // The browser forbids storage.
  }

  // Another JobManager is another origin with its own storage, so draft and sessions travel in the address's fragment.
  // Browsers record addresses, so a page whose draft seems to contain credentials stays where it is.
  const CREDENTIALS = /'[^'\s]*(password|secret|token|credential|auth|jaas|header|key|user-info)[^'\s]*'\s*=|:\/\/[^'\s]*[@?]/i, FRAGMENT_MAX = 60000;
  addEventListener("switch", (event) => {
    event.detail.hash = "#" + new URLSearchParams([["draft", editor.value], ["batch", batch.checked], ...[...sessions].map((session) => ["session", session])]);
    if (CREDENTIALS.test(editor.value) || event.detail.hash.length > FRAGMENT_MAX) event.preventDefault();
  });
  const carried = new URLSearchParams(location.hash.slice(1));
  if (carried.has("draft")) {
    history.replaceState(null, "", location.pathname + location.search);
    editor.select();
    insert(editor, carried.get("draft"));
    batch.checked = carried.get("batch") === "true";
    batch.dispatchEvent(new Event("change"));
    for (const session of carried.getAll("session").filter((it) => /^\/[\w-]+$/.test(it))) {
      sessions.add(session);
      close({ session });
      $("progress").textContent = `${words.switched} ${words.stopped}`;
    }
  }
});
