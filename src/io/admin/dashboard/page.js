// Refreshes the page: fetches it again every 5 s and after events, and updates what changed. Without this script an operator reloads it.
"use strict";

const SEEN = 5000, HIDDEN = 60000, PATIENCE = 10000;
// The URL of the page without a user name and a token, since browsers reject fetches of such URLs.
const here = location.origin + location.pathname;
// Whether the server last had each <details> open.
const opened = new WeakMap();
let busy = false, again = false, timer;

// Remembers which <details> the server has open, before anybody toggles them.
function remember(part) {
  for (const details of part.querySelectorAll?.("details") ?? []) opened.set(details, details.open);
  if (part.nodeName === "DETAILS") opened.set(part, part.open);
  return part;
}

const taken = (fresh) => remember(document.importNode(fresh, true));

// Changes `old` into `fresh`, node by node, so that focus, input and opened details stay.
function renew(old, fresh) {
  if (old.nodeType !== fresh.nodeType || old.nodeName !== fresh.nodeName || old.id !== fresh.id) {
    old.replaceWith(taken(fresh));
    return;
  }
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  // A <details> that somebody toggled stays so until the server changes it.
  const keeps = old.nodeName === "DETAILS" && opened.get(old) === fresh.hasAttribute("open");
  if (old.nodeName === "DETAILS") opened.set(old, fresh.hasAttribute("open"));
  for (const { name } of [...old.attributes]) {
    if (!fresh.hasAttribute(name) && !(keeps && name === "open")) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value && !(keeps && name === "open")) old.setAttribute(name, value);
  }
  renewChildren(old, fresh);
}

// Children match by id wherever they are now; those without one by their order.
function renewChildren(old, fresh) {
  const named = (part) => new Map([...part.children].filter(({ id }) => id).map((child) => [child.id, child]));
  const [known, wanted] = [named(old), named(fresh)];
  for (const [id, child] of known) wanted.has(id) || child.remove();
  let place = old.firstChild;
  for (const child of [...fresh.childNodes]) {
    const same = child.id ? known.get(child.id) : place?.id ? null : place;
    if (same && same === place) place = place.nextSibling;
    else old.insertBefore(same ?? taken(child), place);
    if (same) renew(same, child);
  }
  while (place) {
    const next = place.nextSibling;
    place.remove();
    place = next;
  }
}

// Shows whether the page is live or has lost the server.
function contact(word) {
  const fresh = document.getElementById("fresh");
  if (fresh.className === word) return;
  fresh.className = word;
  document.getElementById("contact").textContent = word === "live" ? "live," : "No contact. This is old: as of";
}

// `whole`: with the explanation, for which the server may have to read its databases. So the regular refresh leaves it out.
async function refresh(whole) {
  if (busy) {
    again ||= whole;
    return;
  }
  busy = true;
  clearTimeout(timer);
  try {
    const asked = new URLSearchParams(location.search);
    if (!whole) asked.delete("name");
    const answer = await fetch(`${here}?${asked}`, { cache: "no-store", signal: AbortSignal.timeout(PATIENCE) });
    if (!answer.ok) throw new Error(answer.status);
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    for (const part of document.querySelectorAll("[data-live]")) {
      const fresh = page.querySelector(`[data-live="${part.dataset.live}"]`);
      if (fresh && (whole || part.dataset.live !== "explained")) renew(part, fresh);
    }
    renew(document.querySelector("#fresh time"), page.querySelector("#fresh time"));
    document.title = page.title;
    document.querySelector("link[rel=icon]").href = page.querySelector("link[rel=icon]").getAttribute("href");
    contact("live");
  } catch {
    contact("lost");
  }
  busy = false;
  timer = setTimeout(refresh, again ? 0 : document.hidden ? HIDDEN : SEEN, again);
  again = false;
}

// Events refresh the page at once; a burst of them refreshes it once.
let soon;
new EventSource(`${here}events?last=0`).onmessage = () => {
  soon ??= setTimeout(() => { soon = undefined; refresh(true); }, 250);
};

document.addEventListener("submit", (event) => {
  event.preventDefault();
  const asked = new URLSearchParams(location.search);
  for (const [key, value] of new FormData(event.target)) asked.set(key, value);
  history.pushState(null, "", `?${asked}`);
  refresh(true);
});
document.addEventListener("change", (event) => {
  if (event.target.name === "map") event.target.form.requestSubmit();
});
// A link to a cluster opens its <details>.
function arrive() {
  const target = document.getElementById(location.hash.slice(1));
  if (target?.nodeName === "DETAILS") target.open = true;
}
addEventListener("hashchange", arrive);
document.addEventListener("visibilitychange", () => document.hidden || refresh(true));
addEventListener("popstate", () => refresh(true));
remember(document);
arrive();
contact("live");
timer = setTimeout(refresh, SEEN, false);
