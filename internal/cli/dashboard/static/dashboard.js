// Keeps the page live. The server renders all markup, with every value escaped; this script patches
// it into the document, and adds log lines as text.
"use strict";

const heartbeatTimeout = 45_000;
const searchDelay = 250;
const maxLogLines = 2000;
const content = document.getElementById("content");

let updates, watchdog, log, searchTimer;

// patch makes the children of have equal to those of want. It keeps the nodes that it can, and with
// them the focus, the selection and what the user has typed or opened.
function patch(have, want) {
  const wanted = [...want.childNodes];
  wanted.forEach((next, i) => {
    const node = have.childNodes[i];
    if (!node) {
      have.append(next);
    } else if (node.nodeName !== next.nodeName || node.dataset?.stream !== next.dataset?.stream) {
      node.replaceWith(next);
    } else if (node.nodeType !== Node.ELEMENT_NODE) {
      if (node.data !== next.data) node.data = next.data;
    } else if (!node.dataset.stream) {
      patchAttributes(node, next);
      patch(node, next);
    }
  });
  while (have.childNodes.length > wanted.length) have.lastChild.remove();
}

function patchAttributes(node, next) {
  for (const name of node.getAttributeNames()) {
    const isUserChoice = name === "open" && !next.dataset.key;
    if (!isUserChoice && !next.hasAttribute(name)) node.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  }
}

// keepFolds opens and folds the problems of want as those of have are, wherever they have moved.
function keepFolds(have, want) {
  const isOpen = new Map([...have.querySelectorAll("[data-key]")].map((problem) => [problem.dataset.key, problem.open]));
  for (const problem of want.querySelectorAll("[data-key]")) problem.open = isOpen.get(problem.dataset.key) ?? problem.open;
}

function showConnection(connected) {
  const live = connected && document.getElementById("outage").hidden;
  const indicator = document.getElementById("connection");
  const text = live ? "Live" : "Out of date";
  if (indicator.textContent !== text) indicator.textContent = text;
  indicator.className = live ? "state good" : "state bad";
  document.getElementById("disconnected").hidden = connected;
  document.body.classList.toggle("stale", !live);
}

// follow subscribes to the page's URL. A hidden tab holds no connection, so it costs nothing and
// leaves the browser's few connections per host to the others.
function follow() {
  updates?.close();
  clearTimeout(watchdog);
  followLog();
  if (document.hidden) return;
  const expectHeartbeat = () => {
    clearTimeout(watchdog);
    watchdog = setTimeout(() => { showConnection(false); follow(); }, heartbeatTimeout);
  };
  expectHeartbeat();
  updates = new EventSource(location.pathname + location.search);
  updates.onerror = () => showConnection(false);
  updates.onmessage = (event) => {
    const markup = JSON.parse(event.data);
    if (markup !== null) {
      const parsed = document.createElement("template");
      parsed.innerHTML = markup;
      keepFolds(content, parsed.content);
      patch(content, parsed.content);
      followLog();
    }
    showConnection(true);
    expectHeartbeat();
  };
}

// followLog connects the page's log element to its stream, if the element or the search is new.
function followLog() {
  const element = document.hidden ? null : document.getElementById("log");
  const search = document.getElementById("log-search")?.value;
  if (element === (log?.element ?? null) && search === log?.search) return;
  log?.source.close();
  log = null;
  if (!element) return;
  const source = new EventSource(element.dataset.stream + "&q=" + encodeURIComponent(search));
  log = { element, search, source };
  element.dataset.empty = search ? "Searching…" : `No output in ${element.dataset.extent}.`;
  element.replaceChildren();
  let pending = [];
  const flush = () => {
    if (log?.source !== source) return; // the lines are those of an earlier search
    const atEnd = element.scrollHeight - element.scrollTop - element.clientHeight < 40;
    // The lines of several containers arrive in any order, and the latest must remain.
    pending.sort((a, b) => (a.time > b.time) - (a.time < b.time));
    for (const line of pending.slice(-maxLogLines)) insertInOrder(element, logLine(line));
    pending = [];
    while (element.childElementCount > maxLogLines) element.firstChild.remove();
    if (atEnd) element.scrollTop = element.scrollHeight;
  };
  source.onmessage = (event) => {
    const line = JSON.parse(event.data);
    if (line.end) source.close();
    else if (line.noMatch) element.dataset.empty = `No match in ${element.dataset.extent}.`;
    else if (!line.time) element.dataset.error = line.error ?? "";
    else if (pending.push(line) === 1) requestAnimationFrame(flush);
  };
}

// insertInOrder merges the lines of several containers by their time.
function insertInOrder(element, line) {
  let before = element.lastElementChild;
  while (before && before.firstChild.dateTime > line.firstChild.dateTime) before = before.previousElementSibling;
  element.insertBefore(line, before ? before.nextSibling : element.firstChild);
}

function logLine({ time, clock, source, text }) {
  const stamp = document.createElement("time");
  stamp.dateTime = time;
  stamp.textContent = clock + " ";
  const line = document.createElement("div");
  const label = document.createElement("span");
  label.className = "source";
  label.textContent = source ? source + " " : "";
  line.append(stamp, label, text ?? "");
  return line;
}

// searchLog applies the search field, and keeps its text in the URL for a reload.
function searchLog(text) {
  const url = new URL(location);
  if (text) url.searchParams.set("search", text);
  else url.searchParams.delete("search");
  history.replaceState(null, "", url);
  follow();
}

// Filters apply as they are typed, and are part of the URL.
content.addEventListener("input", (event) => {
  if (event.target.id === "log-search") {
    clearTimeout(searchTimer);
    searchTimer = setTimeout(searchLog, searchDelay, event.target.value);
    return;
  }
  const form = event.target.form;
  const query = new URLSearchParams([...new FormData(form)].filter(([, value]) => value));
  history.replaceState(null, "", form.action + (query.size ? "?" + query : ""));
  follow();
});
content.addEventListener("submit", (event) => event.preventDefault());

document.addEventListener("keydown", (event) => {
  const search = document.querySelector("input[type=search]");
  if (event.key === "/" && search && event.target !== search) {
    event.preventDefault();
    search.focus();
  }
});

document.addEventListener("visibilitychange", follow);
follow();
