// Fetches the dashboard every 5 s and after events, and patches what changed. Without this script, operators reload manually.
"use strict";

const VISIBLE_MS = 5000, HIDDEN_MS = 60000, TIMEOUT_MS = 10000, TYPING_MS = 250, EVENT_MS = 1000;
// The server responds with 429 after too many invalid tokens.
const TOKEN_STATUSES = [401, 403, 429];
// The page URL without credentials, since browsers refuse to fetch URLs that contain them.
const pageUrl = location.origin + location.pathname;
// The `open` state that the server last sent for each <details>.
const serverOpen = new WeakMap();
// `request` controls the refresh in progress. `shownSearch` is the query string of the view on the screen.
let request, pending = false, timer, shownSearch = location.search, submittedForm, events, debounce;

// Records the server's state of each <details> before the user can toggle it.
function recordOpen(part) {
  for (const details of part.querySelectorAll?.("details") ?? []) serverOpen.set(details, details.open);
  if (part.nodeName === "DETAILS") serverOpen.set(part, part.open);
  return part;
}

const importFresh = (fresh) => recordOpen(document.importNode(fresh, true));

// Patches `old` in place to match `fresh`, preserving input, expanded details and elements marked `data-keep`.
function patch(old, fresh) {
  if (old.nodeType !== fresh.nodeType || old.nodeName !== fresh.nodeName || old.id !== fresh.id) {
    old.replaceWith(importFresh(fresh));
    return;
  }
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  if (old.hasAttribute("data-keep")) return;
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

// Shows that the dashboard is live, or else the `problem` that keeps it from refreshing.
function showStatus(problem) {
  const fresh = document.getElementById("fresh"), contact = document.getElementById("contact");
  const text = problem ? `${problem}. Last updated` : "Live, updated";
  if (contact.textContent !== text) contact.textContent = text;
  const wasLost = fresh.className === "lost";
  fresh.className = problem ? "lost" : "live";
  if (!problem || wasLost) return;

  // The next successful refresh undoes these changes.
  document.title = `Out of date · ${document.title.replace(/(Healthy|\d+ problems?) · /, "")}`;
  const icon = document.querySelector("link[rel=icon]");
  icon.href = icon.dataset.stale;
  document.querySelector("main").classList.add("stale");
  document.querySelector("main h2")?.prepend("Out of date. Last known state: ");
}

// Replaces the content of the dashboard with that of `page`, a newer copy.
function showPage(page) {
  const focused = document.activeElement;
  for (const part of ["header", "main", "#fresh time"]) patch(document.querySelector(part), page.querySelector(part));
  // Moving a row, such as when its cluster fails, takes the focus away from it.
  if (focused?.isConnected && focused !== document.activeElement) focused.focus({ preventScroll: true });
  document.title = page.title;
  document.querySelector("link[rel=icon]").href = page.querySelector("link[rel=icon]").getAttribute("href");
}

// Makes events trigger a refresh; a burst triggers only one. Browsers do not reconnect after an HTTP error, such as a proxy's 502.
function followEvents() {
  if (events && events.readyState !== EventSource.CLOSED) return;
  events = new EventSource(`${pageUrl}events?last=0`);
  events.onmessage = () => {
    debounce ??= setTimeout(() => { debounce = undefined; refresh(); }, EVENT_MS);
  };
  // A hidden tab would notice a lost server only after a minute. A stream that never opened must not cause a loop.
  events.onopen = ({ target }) => { target.onerror = () => refresh(); };
}

// Resets each form in which a link or the Back button changed a value. The user may still be typing in the submitted form.
function syncForms() {
  const [before, after] = [shownSearch, location.search].map((search) => new URLSearchParams(search));
  const isStale = ({ type, name }) => type !== "hidden" && before.get(name) !== after.get(name);
  for (const form of document.forms) {
    if (form !== submittedForm && isViewForm(form) && [...form.elements].some(isStale)) form.reset();
  }
  shownSearch = location.search;
}

async function refresh() {
  if (request) {
    pending = true;
    return;
  }
  const current = request = new AbortController();
  clearTimeout(timer);
  const timeout = setTimeout(() => current.abort(), TIMEOUT_MS);
  let problem = "Disconnected";
  try {
    const response = await fetch(pageUrl + location.search, { cache: "no-store", signal: current.signal });
    if (TOKEN_STATUSES.includes(response.status)) problem = "Token rejected";
    if (!response.ok) throw new Error(response.status);
    const text = await response.text();
    if (request !== current) return;
    showPage(new DOMParser().parseFromString(text, "text/html"));
    syncForms();
    showStatus();
    followEvents();
    document.dispatchEvent(new Event("dashboard:refreshed"));
  } catch {
    if (request !== current) return;
    showStatus(problem);
  } finally {
    clearTimeout(timeout);
  }
  request = undefined;
  timer = setTimeout(refresh, pending ? 0 : document.hidden ? HIDDEN_MS : VISIBLE_MS);
  pending = false;
}

// Shows the view in the address bar, canceling a refresh of the previous view. `form` is the form that selected it, if any.
function showLocation(form) {
  submittedForm = form;
  request?.abort();
  request = undefined;
  return refresh();
}

// Shows the view at `url` without a page load. `method` is the History API method that records it.
function navigate(url, method = "pushState", form = undefined) {
  const { search } = new URL(url, pageUrl);
  if (search !== location.search) history[method](null, "", search || location.pathname);
  return showLocation(form);
}

// Returns whether a form only selects a view, unlike a form that changes something.
function isViewForm(form) {
  return form.getAttribute("method") === "get" && new URL(form.getAttribute("action") ?? "", pageUrl).pathname === "/";
}

// Shows the view that a form selects, as submitting it without JavaScript would, but without empty values in the URL.
function submitView(form, method, submitter) {
  const values = [...new FormData(form, submitter)].filter(([, value]) => value !== "");
  return navigate(`?${new URLSearchParams(values)}`, method, form);
}

// The interface for the other parts of this script.
const dashboard = { refresh, navigate: (url) => navigate(url) };

// A search runs when the user pauses, and adds one entry to the browser's history however often that happens.
let typing;
document.addEventListener("input", ({ target }) => {
  if (target.type !== "search" || !target.form || !isViewForm(target.form)) return;
  clearTimeout(typing);
  typing = setTimeout(() => {
    const hasSearch = new URLSearchParams(location.search).has(target.name);
    submitView(target.form, hasSearch ? "replaceState" : "pushState");
  }, TYPING_MS);
});
document.addEventListener("submit", (event) => {
  if (event.defaultPrevented || !isViewForm(event.target)) return;
  event.preventDefault();
  clearTimeout(typing);
  submitView(event.target, "pushState", event.submitter);
});
document.addEventListener("change", ({ target }) => {
  if (target.matches("select[data-submit]")) target.form.requestSubmit();
});
document.addEventListener("click", async (event) => {
  const link = event.target.closest("a[data-view][href]");
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  const section = new URL(link.href).hash.slice(1);
  await navigate(link.href);
  // Scroll only if the section's start is not on the screen.
  const { top } = document.getElementById(section)?.getBoundingClientRect() ?? { top: 0 };
  if (top < 0 || top > innerHeight / 2) document.getElementById(section).scrollIntoView();
});
document.addEventListener("visibilitychange", () => document.hidden || refresh());
addEventListener("popstate", () => showLocation());
recordOpen(document);
showStatus();
followEvents();
timer = setTimeout(refresh, VISIBLE_MS);
