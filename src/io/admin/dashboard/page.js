// Fetches the dashboard every 5 s and after events, and patches what changed. Without this script, operators reload manually.
"use strict";

const VISIBLE_MS = 5000, HIDDEN_MS = 60000, TIMEOUT_MS = 10000;
// The page URL without credentials, since browsers refuse to fetch URLs that contain them.
const pageUrl = location.origin + location.pathname;
// The `open` state that the server last sent for each <details>.
const serverOpen = new WeakMap();
let busy = false, pending = false, timer;

// Records the server's state of each <details> before the user can toggle it.
function recordOpen(part) {
  for (const details of part.querySelectorAll?.("details") ?? []) serverOpen.set(details, details.open);
  if (part.nodeName === "DETAILS") serverOpen.set(part, part.open);
  return part;
}

const importFresh = (fresh) => recordOpen(document.importNode(fresh, true));

// Patches `old` in place to match `fresh`, preserving focus, input and expanded details.
function patch(old, fresh) {
  if (old.nodeType !== fresh.nodeType || old.nodeName !== fresh.nodeName || old.id !== fresh.id) {
    old.replaceWith(importFresh(fresh));
    return;
  }
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  // The user's toggle persists until the server's state changes.
  const keepOpen = old.nodeName === "DETAILS" && serverOpen.get(old) === fresh.hasAttribute("open");
  if (old.nodeName === "DETAILS") serverOpen.set(old, fresh.hasAttribute("open"));
  for (const { name } of [...old.attributes]) {
    if (!fresh.hasAttribute(name) && !(keepOpen && name === "open")) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value && !(keepOpen && name === "open")) old.setAttribute(name, value);
  }
  patchChildren(old, fresh);
}

// Matches children by ID, or by position if they have none.
function patchChildren(old, fresh) {
  const byId = (part) => new Map([...part.children].filter(({ id }) => id).map((child) => [child.id, child]));
  const [known, wanted] = [byId(old), byId(fresh)];
  for (const [id, child] of known) wanted.has(id) || child.remove();
  let cursor = old.firstChild;
  for (const child of [...fresh.childNodes]) {
    const match = child.id ? known.get(child.id) : cursor?.id ? null : cursor;
    if (match && match === cursor) cursor = cursor.nextSibling;
    else old.insertBefore(match ?? importFresh(child), cursor);
    if (match) patch(match, child);
  }
  while (cursor) {
    const next = cursor.nextSibling;
    cursor.remove();
    cursor = next;
  }
}

// Shows whether the dashboard is live or disconnected.
function showStatus(state) {
  const fresh = document.getElementById("fresh");
  if (fresh.className === state) return;
  fresh.className = state;
  document.getElementById("contact").textContent = state === "live" ? "Live, updated" : "Disconnected. Last updated";
}

// `isFull` includes the query explanation. Periodic refreshes skip it, since the server may have to read its databases.
async function refresh(isFull) {
  if (busy) {
    pending ||= isFull;
    return;
  }
  busy = true;
  clearTimeout(timer);
  try {
    const params = new URLSearchParams(location.search);
    if (!isFull) params.delete("name");
    const response = await fetch(`${pageUrl}?${params}`, { cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (!response.ok) throw new Error(response.status);
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    for (const part of document.querySelectorAll("[data-live]")) {
      const fresh = page.querySelector(`[data-live="${part.dataset.live}"]`);
      if (fresh && (isFull || part.dataset.live !== "explained")) patch(part, fresh);
    }
    patch(document.querySelector("#fresh time"), page.querySelector("#fresh time"));
    document.title = page.title;
    document.querySelector("link[rel=icon]").href = page.querySelector("link[rel=icon]").getAttribute("href");
    showStatus("live");
  } catch {
    showStatus("lost");
  }
  busy = false;
  timer = setTimeout(refresh, pending ? 0 : document.hidden ? HIDDEN_MS : VISIBLE_MS, pending);
  pending = false;
}

// Events trigger a refresh; a burst triggers only one.
let debounce;
new EventSource(`${pageUrl}events?last=0`).onmessage = () => {
  debounce ??= setTimeout(() => { debounce = undefined; refresh(true); }, 250);
};

document.addEventListener("submit", (event) => {
  event.preventDefault();
  const params = new URLSearchParams(location.search);
  for (const [key, value] of new FormData(event.target)) params.set(key, value);
  history.pushState(null, "", `?${params}`);
  refresh(true);
});
document.addEventListener("change", (event) => {
  if (event.target.name === "map") event.target.form.requestSubmit();
});
// A link to a cluster opens its <details>.
function openLinked() {
  const target = document.getElementById(location.hash.slice(1));
  if (target?.nodeName === "DETAILS") target.open = true;
}
addEventListener("hashchange", openLinked);
document.addEventListener("visibilitychange", () => document.hidden || refresh(true));
addEventListener("popstate", () => refresh(true));
recordOpen(document);
openLinked();
showStatus("live");
timer = setTimeout(refresh, VISIBLE_MS, false);
