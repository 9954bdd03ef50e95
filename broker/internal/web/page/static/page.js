// Live updates, the record panel, copying and keys. Every page works without this script, and it never builds HTML.
"use strict";

const updateMs = 2000;
const $ = selector => document.querySelector(selector);
const all = (selector, root = document) => [...root.querySelectorAll(selector)];
const panel = $("#panel");
let paused = false;
let panelURL; // that was asked for last

// load gets a page as a document. Unlike fetch with DOMParser, it needs no exception from Trusted Types.
function load(url) {
  return new Promise(resolve => {
    const request = Object.assign(new XMLHttpRequest(), {responseType: "document", timeout: 30000});
    request.onloadend = () => resolve(request);
    request.open("GET", url);
    request.send();
  });
}

function showStatus(text) {
  $("#status").textContent = paused ? "Updates are paused: press p" : text;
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
    showStatus(final ? "Out of date: reload to see why" : "Out of date: trying again");
    return !final;
  }
  showStatus("");
  const pointed = $("main a:hover"), top = pointed?.getBoundingClientRect().top;
  for (const region of all("[data-live]")) {
    const next = response.getElementById(region.id);
    if (next && !disturbs(region, next)) morph(region, next);
  }
  if (pointed?.isConnected) scrollBy(0, pointed.getBoundingClientRect().top - top);
  markOpenRow();
  return true;
}

async function updateLoop() {
  if (paused || document.hidden || await update()) setTimeout(updateLoop, updateMs);
}

function markOpenRow() {
  for (const row of all(".row[data-panel]")) row.ariaCurrent = row.href === panelURL?.split("&as=")[0] ? "true" : null;
}

async function openPanel(url) {
  panelURL = url;
  const record = (await load(url)).response?.getElementById("record");
  if (panelURL !== url) return;
  if (!record) return location.assign(url); // that page shows the error
  panel.replaceChildren(record);
  panel.focus({preventScroll: true});
  markOpenRow();
}

function closePanel() {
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

const keys = {
  "/": () => $("#search") ? ($("#search").focus(), $("#search").select()) : location.assign("topics#search"),
  "?": () => $("#keys").togglePopover(),
  j: () => moveRow(1),
  k: () => moveRow(-1),
  p: () => { paused = !paused; showStatus(""); },
};
all("nav a").forEach((link, i) => keys[i + 1] = () => link.click());

addEventListener("keydown", event => {
  const typing = event.target.matches("input, textarea, select");
  if (event.key === "Escape") return typing ? event.target.blur() : closePanel();
  if (typing || event.ctrlKey || event.metaKey || event.altKey || !keys[event.key]) return;
  event.preventDefault();
  keys[event.key]();
});

addEventListener("click", event => {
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
if (document.body.dataset.source) setTimeout(updateLoop, updateMs);
