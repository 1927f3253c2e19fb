// Shows the drain and clear forms in a dialog. Without this script, each link opens its form as a page.
{
  const REMEMBER_MS = 15 * 60 * 1000, RESPONSE_TIMEOUT_MS = 60000, SLOW_MS = 1000;
  const dialog = document.createElement("dialog");
  dialog.id = "action-dialog";
  dialog.setAttribute("aria-labelledby", "action-title");
  dialog.setAttribute("aria-describedby", "action-effect");
  // A remembered token is only in this variable: never in the document, a cookie or the browser's storage.
  /** @type {{token: string, until: number} | undefined} */
  let remembered;
  /** @type {number | undefined} */
  let forgetTimer;
  // The link that opened the dialog, and its target. A refresh may replace the link.
  /** @type {HTMLElement} */
  let opener;
  /** @type {string | undefined} */
  let openerTarget;
  // Counts requests, so that a slow preview cannot replace a later one.
  let latestRequest = 0;

  /**
   * Keeps `token` for a limited time, or discards the remembered token if `token` is undefined.
   * @param {string | undefined} token
   */
  const remember = (token) => {
    remembered = token ? { token, until: Date.now() + REMEMBER_MS } : undefined;
    clearTimeout(forgetTimer);
    if (token) forgetTimer = setTimeout(() => remember(undefined), REMEMBER_MS);
    document.getElementById("forget-token")?.toggleAttribute("hidden", !token);
    updateTokenFields();
  };

  // Returns the remembered token, if any. Checks the clock, because timers stop while a computer sleeps.
  const currentToken = () => (remembered && remembered.until > Date.now() ? remembered.token : undefined);

  const findCheckbox = () => /** @type {HTMLInputElement | null} */ (dialog.querySelector(".remember input"));

  // Shows the token field and the "remember" checkbox only while no token is remembered.
  const updateTokenFields = () => {
    const field = /** @type {HTMLLabelElement | null} */ (dialog.querySelector(".token"));
    if (!field) return;
    const input = /** @type {HTMLInputElement} */ (field.control);
    const checkboxLabel = /** @type {HTMLElement} */ (dialog.querySelector(".remember"));
    field.hidden = input.disabled = checkboxLabel.hidden = Boolean(currentToken());
  };

  /**
   * Requests a page of the form. Returns its status, its content, and whether it is the result of a change.
   * @param {string} path
   * @param {RequestInit} [options]
   */
  const load = async (path, options) => {
    // Browsers reject a relative URL if the page's URL contains credentials.
    const response = await fetch(new URL(path, location.origin), {
      cache: "no-store", referrerPolicy: "same-origin", signal: AbortSignal.timeout(RESPONSE_TIMEOUT_MS), ...options,
    });
    const content = new DOMParser().parseFromString(await response.text(), "text/html").getElementById("action");
    if (!content) throw new Error(`status ${response.status}`);
    return { status: response.status, content, isResult: response.redirected };
  };

  /**
   * Shows `content` in the dialog, and focuses the first empty field, or else the first button.
   * @param {Element} content
   */
  const show = (content) => {
    dialog.replaceChildren(content);
    // Without a name, the token cannot end up in a URL, whatever else handles the form.
    dialog.querySelector(".token input")?.removeAttribute("name");
    updateTokenFields();
    if (!dialog.isConnected) document.body.append(dialog);
    if (!dialog.open) dialog.showModal();
    const required = /** @type {NodeListOf<HTMLInputElement>} */ (dialog.querySelectorAll("input:required:enabled"));
    const empty = [...required].find((input) => !input.validity.valid);
    const button = /** @type {HTMLElement} */ (dialog.querySelector("button, .button"));
    (empty ?? button).focus();
  };

  /**
   * Shows `message` at the top of `form`, in place of any earlier error.
   * @param {HTMLFormElement} form
   * @param {string} message
   */
  const showError = (form, message) => {
    form.querySelector("#action-error")?.remove();
    const error = Object.assign(document.createElement("p"), { id: "action-error", className: "refused", textContent: message });
    error.setAttribute("role", "alert");
    form.prepend(error);
  };

  /**
   * Shows a message of this script in the dialog.
   * @param {string} title
   * @param {string} message
   */
  const showNotice = (title, message) => {
    const content = Object.assign(document.createElement("div"), { id: "action" });
    content.innerHTML = `<h2 id="action-title"></h2><p id="action-effect" class="notice" role="alert"></p>
      <div class="buttons"><button data-close>Close</button></div>`;
    content.children[0].textContent = title;
    content.children[1].textContent = message;
    show(content);
  };

  document.addEventListener("click", async (event) => {
    const target = /** @type {Element} */ (event.target);
    if (target.closest("#forget-token")) return remember(undefined);
    const link = /** @type {HTMLElement | null} */ (target.closest("a[data-action]"));
    if (!link || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
    event.preventDefault();
    const request = ++latestRequest;
    const path = /** @type {string} */ (link.getAttribute("href"));
    [opener, openerTarget] = [link, link.dataset.action];
    const title = /** @type {string} */ (link.ariaLabel);
    const slowTimer = setTimeout(() => request === latestRequest && showNotice(title, "Waiting for the server to respond…"), SLOW_MS);
    try {
      const { content } = await load(path);
      if (request === latestRequest) show(content);
    } catch (error) {
      const { message } = /** @type {Error} */ (error);
      if (request === latestRequest) showNotice(title, `Error: the request failed (${message}). Nothing was changed.`);
    }
    clearTimeout(slowTimer);
  });

  dialog.addEventListener("click", (event) => {
    const target = /** @type {Element} */ (event.target);
    if (!target.closest("[data-close]")) return;
    event.preventDefault();
    dialog.close();
  });

  dialog.addEventListener("submit", async (event) => {
    event.preventDefault();
    event.stopPropagation();
    if (dialog.ariaBusy === "true") return;
    const form = /** @type {HTMLFormElement} */ (event.target);
    const typed = /** @type {HTMLInputElement} */ (form.querySelector(".token input"));
    const token = typed.disabled ? currentToken() : typed.value;
    if (!token) {
      remember(undefined);
      return typed.focus();
    }
    const shouldRemember = !typed.disabled && findCheckbox()?.checked;
    const path = /** @type {string} */ (form.getAttribute("action"));
    const body = new URLSearchParams(/** @type {string[][]} */ ([...new FormData(form)]));
    body.set("token", token);
    dialog.ariaBusy = "true";
    const slowTimer = setTimeout(() => showError(form, "Waiting for the server to confirm the change…"), SLOW_MS * 5);
    try {
      const { status, content, isResult } = await load(path, { method: "POST", body });
      if (status === 403 || status === 429) remember(undefined);
      else if (isResult && shouldRemember) remember(token);
      // The server does not repeat a reason with a long word, such as a ticket's URL, because that could be a token.
      const reason = /** @type {HTMLInputElement | null} */ (content.querySelector("[name=why]"));
      if (reason && !body.get("why")?.includes(token)) reason.value = body.get("why") ?? "";
      // This reopens the dialog if it was closed in the meantime, because the change was not canceled.
      show(content);
      if (shouldRemember && !isResult) findCheckbox()?.click();
    } catch (error) {
      const { message } = /** @type {Error} */ (error);
      show(/** @type {Element} */ (form.closest("#action")));
      showError(form, `Error: the request failed (${message}). Check the list of overrides, because the change may have been applied.`);
    }
    clearTimeout(slowTimer);
    dialog.ariaBusy = "false";
    dashboard.refresh();
  });

  dialog.addEventListener("close", () => {
    if (dialog.open) return;
    // Closing the notice of a slow request cancels that.
    if (dialog.querySelector(".notice[role=alert]")) latestRequest += 1;
    // This discards a typed token.
    dialog.querySelector("form")?.reset();
    dialog.replaceChildren();
    const links = /** @type {HTMLElement[]} */ ([opener, ...document.querySelectorAll("a[data-action]")]);
    links.find((link) => link.isConnected && link.dataset.action === openerTarget)?.focus();
  });
}
