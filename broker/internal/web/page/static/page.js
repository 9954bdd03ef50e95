// Live updates, the record panel, copying and keys. Every page works without this script, and it never builds HTML.
"use strict";

const updateMs = 2000;
const staleMs = 5000; // without a successful update
const $ = selector => document.querySelector(selector);
const all = (selector, root = document) => [...root.querySelectorAll(selector)];
const panel = $("#panel");
let paused = false;
let panelURL; // that was asked for last
const listURL = location.href;
let updatedAt = performance.now();
let failure = ""; // why the last update has failed
let submitted = false;

// load gets a page as a document. Unlike fetch with DOMParser, it needs no exception from Trusted Types.
function load(url) {
  return new Promise(resolve => {
    const request = Object.assign(new XMLHttpRequest(), {responseType: "document", timeout: 30000});
    request.onloadend = () => resolve(request);
    request.open("GET", url);
    request.send();
  });
}

// showStatus marks the figures whenever they may be old. It runs on a timer, because a frozen node sends no error.
function showStatus() {
  if (document.hidden) updatedAt = Math.max(updatedAt, performance.now() - updateMs); // such a tab gets no updates
  const ageMs = performance.now() - updatedAt;
  const silence = ageMs > staleMs ? `Out of date: no response for ${Math.round(ageMs / 1000)} s` : "";
  const outdated = paused ? "Updates are paused: press p" : failure || silence;
  const held = $("[data-live].stale") ? "Not updated while you point at it, focus it or select it" : "";
  document.body.classList.toggle("stale", outdated !== "");
  $("#status").textContent = outdated || held;
}

// morph makes a node equal to another. It keeps the nodes that it can, and with them focus and scroll position.
function morph(node, next) {
  if (node.isEqualNode(next)) return;
  if (node.nodeName !== next.nodeName || node.nodeType !== Node.ELEMENT_NODE) return node.replaceWith(next);
  for (const name of node.getAttributeNames()) if (!next.hasAttribute(name)) node.removeAttribute(name);
  for (const {name, value} of next.attributes) node.setAttribute(name, value);
  const old = [...node.childNodes], wanted = [...next.childNodes];
  wanted.forEach((child, i) => old[i] ? morph(old[i], child) : node.append(child));
  old.slice(wanted.length).forEach(child => child.remove());
}

// disturbs reports whether an update would change selected text, or move a link that the user is about to follow.
function disturbs(region, next) {
  const selection = getSelection();
  if (!selection.isCollapsed && selection.containsNode(region, true)) return true;
  const links = all("a", next);
  return all("a", region).some((link, i) =>
    link.matches(":hover, :focus") && link.getAttribute("href") !== links[i]?.getAttribute("href"));
}

// update returns whether it is worth trying again.
async function update() {
  const {status, response} = await load(document.body.dataset.source);
  if (status !== 200 || !response) {
    const final = status === 403 || status === 404;
    failure = final ? "Out of date: reload to see why" : "Out of date: trying again";
    showStatus();
    return !final;
  }
  failure = "";
  updatedAt = performance.now();
  const pointed = $("main a:hover"), top = pointed?.getBoundingClientRect().top;
  for (const region of all("[data-live]")) {
    const next = response.getElementById(region.id);
    if (!next) continue;
    region.classList.remove("stale");
    if (!disturbs(region, next)) morph(region, next);
    else if (!region.isEqualNode(next)) region.classList.add("stale");
  }
  showStatus();
  if (pointed?.isConnected) scrollBy(0, pointed.getBoundingClientRect().top - top);
  markOpenRow();
  await updatePanel();
  return true;
}

// updatePanel updates the states of the record that is open beside a list.
async function updatePanel() {
  const region = $("#panel #states");
  if (!region) return;
  const next = (await load(panelURL.split("&as=")[0] + "&as=status")).response?.getElementById("states");
  if (next && !disturbs(region, next)) morph(region, next);
}

async function updateLoop() {
  if (paused || document.hidden || await update()) setTimeout(updateLoop, updateMs);
}

function markOpenRow() {
  for (const row of all(".row[data-panel]")) row.ariaCurrent = row.href === panelURL?.split("&as=")[0] ? "true" : null;
}

// showPanel opens a record beside the list.
async function showPanel(url) {
  panelURL = url;
  const record = (await load(url)).response?.getElementById("record");
  if (panelURL !== url) return;
  if (!record) return location.assign(url); // that page shows the error
  panel.replaceChildren(record);
  panel.focus({preventScroll: true});
  markOpenRow();
}

// openPanel also puts the record's own address into the address bar. Back then closes the panel.
function openPanel(url) {
  if (history.state?.panel) history.replaceState({panel: url}, "", url);
  else history.pushState({panel: url}, "", url);
  showPanel(url);
}

function closePanel() {
  if (history.state?.panel && panel) history.replaceState(null, "", listURL);
  panel?.replaceChildren();
  $(".row[aria-current]")?.focus();
  panelURL = undefined;
  markOpenRow();
}

async function copy(button) {
  getSelection().selectAllChildren(button.previousElementSibling); // stays if the browser refuses
  await navigator.clipboard.writeText(button.previousElementSibling.textContent);
  getSelection().removeAllRanges();
  button.textContent = "Copied";
  setTimeout(() => button.textContent = "Copy", updateMs);
}

// selectLine shows a line of the policy's copy, which has no line numbers.
function selectLine(editor, number) {
  const lines = editor.value.split("\n").slice(0, number), end = lines.join("\n").length;
  editor.focus();
  editor.setSelectionRange(end - lines.at(-1).length, end);
  editor.scrollTop = number * parseFloat(getComputedStyle(editor).lineHeight) - editor.clientHeight / 2;
}

function moveRow(step) {
  const rows = all(".row"), row = rows[rows.indexOf($(".row:focus") ?? $(".row[aria-current]")) + step];
  row?.focus();
  if (panelURL && row?.matches("[data-panel]")) openPanel(row.href);
}

function togglePause() {
  if (!document.body.dataset.source) return;
  paused = !paused;
  updatedAt = performance.now();
  showStatus();
}

const keys = {
  "/": () => $("#search") ? ($("#search").focus(), $("#search").select()) : location.assign("topics#search"),
  "?": () => $("#keys").togglePopover(),
  j: () => moveRow(1),
  k: () => moveRow(-1),
  p: togglePause,
};
all("nav a").forEach((link, i) => keys[i + 1] = () => link.click());

addEventListener("keydown", event => {
  const typing = event.target.matches("input, textarea, select");
  if (event.key === "Escape") return typing ? event.target.blur() : closePanel();
  if (typing || event.ctrlKey || event.metaKey || event.altKey || !keys[event.key]) return;
  event.preventDefault();
  keys[event.key]();
});

addEventListener("popstate", event => {
  if (event.state?.panel && panel) showPanel(event.state.panel);
  else if (panel) closePanel();
  else if (location.pathname !== new URL(listURL).pathname) location.reload(); // Back, after a record was reloaded
});

// A form acts once. The page that follows it is a new one, unless the user comes back or stops the request.
addEventListener("submit", event => {
  if (event.target.method !== "post") return;
  if (submitted) event.preventDefault();
  submitted = true;
  setTimeout(() => submitted = false, staleMs);
});
addEventListener("pageshow", () => submitted = false);

addEventListener("click", event => {
  // The second half of a double click may land on the next page, where Pause has become Resume.
  if (event.detail > 1 && event.target.closest("button, .button")) return event.preventDefault();
  if ($("textarea") && event.target.matches("[href^='#L']")) {
    event.preventDefault();
    return selectLine($("textarea"), Number(event.target.hash.slice(2)));
  }
  const target = event.target.closest("[data-copy], [data-panel], [data-close]");
  if (target?.matches("[data-copy]")) return copy(target);
  if (!target || !panel || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  target.matches("[data-close]") ? closePanel() : openPanel(target.href);
});

const decidingLine = $(".document [aria-current]");
if (decidingLine) $(".document").scrollTop = decidingLine.offsetTop - $(".document").clientHeight / 2;
if (document.body.dataset.source) {
  setTimeout(updateLoop, updateMs);
  setInterval(showStatus, 1000);
}

// A search goes on by itself until it has found a record.
if ($("#stop")) {
  const next = setTimeout(() => location.replace($("#onward").href), 200);
  $("#stop").onclick = () => { clearTimeout(next); stop(); $("#stop").remove(); };
}
