// Keeps pages current, and adds conveniences. Every page also works without this script.
"use strict";
(() => {
  const REFRESH_MS = 3000;
  const TIMEOUT_MS = 10000;
  const REFUSAL = "[role=alert]:has(> .callout.bad)";
  const root = document.documentElement;
  root.classList.add("js");

  const zone = Intl.DateTimeFormat().resolvedOptions().timeZone ?? "";
  document.cookie = `holdfast_zone=${encodeURIComponent(zone)}; Path=/; SameSite=Lax; Max-Age=31536000`;

  // Patching. A node that did not change is never touched, so it keeps its focus and selection.

  const key = (node) => `${node.nodeName}#${node.getAttribute?.("id") ?? ""}`;

  function isSelected(node) {
    const selection = getSelection();
    return !selection.isCollapsed && selection.containsNode(node, true);
  }

  function patch(old, fresh) {
    if (old.nodeType !== Node.ELEMENT_NODE) {
      if (old.nodeValue !== fresh.nodeValue && !isSelected(old)) old.nodeValue = fresh.nodeValue;
      return;
    }
    if (old.matches("[data-keep], form[aria-busy], form:has(.refusal)")) return;
    for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) {
      const value = fresh.getAttribute(name);
      // The reader decides which details are open.
      if (name === "open" || value === old.getAttribute(name)) continue;
      if (value === null) old.removeAttribute(name);
      else old.setAttribute(name, value);
    }
    patchChildren(old, fresh);
  }

  function patchChildren(old, fresh) {
    const unused = new Map();
    for (const node of old.childNodes) {
      if (!unused.has(key(node))) unused.set(key(node), []);
      unused.get(key(node)).push(node);
    }
    const nodes = [...fresh.childNodes].map((node) => {
      const match = unused.get(key(node))?.shift();
      if (match) patch(match, node);
      return match ?? node;
    });
    for (const node of [...unused.values()].flat()) node.remove();
    // Moving a node would take its focus or close its dialog, so the others move around it.
    const anchor = old.querySelector(":popover-open") ?? document.activeElement;
    let next = null;
    for (const node of nodes.reverse()) {
      const isInPlace = node.parentNode === old && node.nextSibling === next;
      if (!isInPlace && node.contains(anchor)) {
        while (node.nextSibling && node.nextSibling !== next) node.before(node.nextSibling);
      } else if (!isInPlace) {
        old.insertBefore(node, next);
      }
      next = node;
    }
  }

  // Refreshing.

  let timer;
  let request;
  let updated = new Date();

  function showStale(reason) {
    const banner = document.getElementById("connection");
    root.toggleAttribute("data-stale", Boolean(reason));
    const time = updated.toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "long" });
    const text = reason && `${reason} This page shows the state of ${time}.`;
    if (banner.textContent !== text) banner.textContent = text;
  }

  async function load(url, options) {
    const headers = { "Holdfast-Refresh": "1" };
    const response = await fetch(url, { headers, ...options });
    return [response, new DOMParser().parseFromString(await response.text(), "text/html")];
  }

  function patchRegions(page, selector) {
    for (const region of document.querySelectorAll(selector)) {
      const fresh = page.getElementById(region.id);
      if (fresh) patch(region, fresh);
    }
    document.dispatchEvent(new Event("holdfast:updated"));
  }

  async function refresh(selector = "[data-live]") {
    clearTimeout(timer);
    request?.abort();
    const isSnapshot = !document.querySelector("#main:not([data-snapshot])");
    if (document.hidden || isSnapshot || !document.querySelector(selector)) return;
    const own = (request = new AbortController());
    const started = performance.now();
    // The request goes on, because a slow store may still answer.
    const late = setTimeout(showStale, TIMEOUT_MS, "The coordinator is slow to answer.");
    try {
      const signal = AbortSignal.any([own.signal, AbortSignal.timeout(7 * TIMEOUT_MS)]);
      const [response, page] = await load(location.href, { signal });
      if (response.redirected && new URL(response.url).pathname === "/login") {
        return showStale("Your session has ended. Reload the page to log in.");
      }
      if (response.ok) {
        patchRegions(page, selector);
        updated = new Date();
        showStale("");
      } else {
        const reason = page.querySelector(".callout.bad strong")?.textContent;
        showStale(`${reason ?? "The coordinator reports an error"}.`);
        // Repeating a refused request would only fill the audit log.
        if (response.status === 403) return;
      }
    } catch {
      if (own.signal.aborted) return;
      showStale("The connection to the coordinator is lost.");
    } finally {
      clearTimeout(late);
    }
    // An expensive page is refreshed less often.
    const pause = Math.min(3 * (performance.now() - started), TIMEOUT_MS);
    timer = setTimeout(refresh, Math.max(REFRESH_MS, pause));
  }

  function resume() {
    const isOld = Date.now() - updated > 2 * TIMEOUT_MS;
    const isLive = document.querySelector("#main:not([data-snapshot]) [data-live]");
    if (isOld && isLive && !document.hidden) showStale("Updating.");
    refresh();
  }

  document.addEventListener("visibilitychange", resume);
  addEventListener("online", resume);
  document.addEventListener("DOMContentLoaded", () => {
    const main = document.getElementById("main");
    // The first page of a visit was rendered before the server knew the zone.
    if (main && main.dataset.zone !== zone) refresh("#main, #account");
    else timer = setTimeout(refresh, REFRESH_MS);
  });

  // Forms: lists follow their filters, and previews follow their form.

  let typing;
  let previewing;

  async function preview(form) {
    previewing?.abort();
    previewing = new AbortController();
    const body = new URLSearchParams(new FormData(form));
    try {
      const options = { method: "POST", body, signal: previewing.signal };
      const [, page] = await load(form.dataset.preview, options);
      patchRegions(page, "[data-previewed]");
    } catch {
      // Submitting the form reports what is wrong.
    }
  }

  function search(form) {
    const fields = [...new FormData(form)].filter(([, value]) => value);
    const query = String(new URLSearchParams(fields));
    history.replaceState(null, "", location.pathname + (query && `?${query}`));
    refresh();
  }

  // Writes the SQL of a dialog from its template, with the values of its fields.
  function fillStatement(form) {
    const block = form?.querySelector("[data-template]");
    if (!block) return;
    const fields = new FormData(form);
    const value = (name) => (fields.get(name) ?? "").trim();
    const quote = (text, mark) => mark + text.replaceAll(mark, mark + mark) + mark;
    const kinds = {
      name: (text) => quote(text, '"'),
      text: (text) => quote(text, "'"),
      word: (text) => text,
      secret: () => ":'secret'",
    };
    block.querySelector("code").textContent = block.dataset.template
      .replace(/\[(.*?\{(\w+):.*?)\]/g, (_, part, name) => (value(name) ? part : ""))
      .replace(/\{(\w+):(\w+)\}/g, (_, name, kind) => kinds[kind](value(name)));
  }

  document.addEventListener("toggle", ({ target }) => fillStatement(target.querySelector("form")), true);
  document.addEventListener("input", ({ target: { form } }) => {
    fillStatement(form);
    clearTimeout(typing);
    if (form?.hasAttribute("data-instant")) typing = setTimeout(search, 150, form);
    if (form?.hasAttribute("data-preview")) typing = setTimeout(preview, 400, form);
  });

  // Sending. A refused form stays as it is, with its secrets, and shows the error.

  // Shows an error below the field whose value it quotes, or else at the top of the form.
  function showRefusal(form, alert) {
    form.querySelector(".refusal")?.remove();
    for (const field of form.querySelectorAll("[aria-invalid]")) field.removeAttribute("aria-invalid");
    const message = alert.querySelector("strong")?.textContent ?? "";
    const isQuoted = ({ value }) => value.trim() && message.includes(`"${value.trim()}"`);
    const field = [...form.querySelectorAll("input:not([type=hidden], [type=checkbox]), textarea")].find(isQuoted);
    alert.classList.add("refusal");
    if (field) {
      field.setAttribute("aria-invalid", "true");
      (field.closest(".fields") ?? field.closest(".field") ?? field).after(alert);
      field.focus();
    } else {
      form.prepend(alert);
    }
    alert.scrollIntoView({ block: "nearest" });
  }

  // Shows the page that answers a form. If that has the form again, the form gets its secrets back.
  function showAnswer(form, page) {
    const secrets = [...form.querySelectorAll("[type=password]")];
    const main = document.getElementById("main");
    main.replaceChildren(...page.getElementById("main").childNodes);
    main.toggleAttribute("data-snapshot", true);
    document.title = page.title;
    const fresh = findForm(main, form);
    for (const { name, value } of secrets) {
      const field = fresh?.querySelector(`[type=password][name="${name}"]`);
      if (field) field.value = value;
    }
    const alert = main.querySelector(REFUSAL);
    if (fresh && alert) showRefusal(fresh, alert);
  }

  const findForm = (scope, form) =>
    [...scope.querySelectorAll("form")].find((it) => it.getAttribute("action") === form.getAttribute("action"));

  async function send(form, submitter) {
    // The answer to the first click may be the only one with a secret.
    if (form.hasAttribute("aria-busy")) return;
    form.setAttribute("aria-busy", "true");
    try {
      const body = new URLSearchParams(new FormData(form, submitter));
      const [response, page] = await load(form.getAttribute("action"), { method: "POST", body });
      if (response.redirected) return location.assign(response.url);
      if (response.ok || findForm(page, form)) showAnswer(form, page);
      else showRefusal(form, page.querySelector(REFUSAL));
    } catch {
      const textContent = "The coordinator does not answer. The change may have happened: check before you repeat it.";
      showRefusal(form, Object.assign(document.createElement("div"), { className: "callout bad", role: "alert", textContent }));
    }
    form.removeAttribute("aria-busy");
  }

  // The scripts of single pages go first.
  addEventListener("submit", (event) => {
    const form = event.target;
    if (event.defaultPrevented || !form.matches("#main form[method=post]")) return;
    event.preventDefault();
    send(form, event.submitter);
  });
  document.addEventListener("holdfast:refused", ({ target, detail }) => showRefusal(target, detail));
  addEventListener("pageshow", ({ persisted }) => {
    if (persisted) for (const form of document.forms) form.removeAttribute("aria-busy");
  });

  // Buttons and keys.

  async function copy(button) {
    const code = button.parentElement.querySelector("code");
    button.toggleAttribute("data-keep", true);
    button.dataset.label ??= button.textContent;
    try {
      await navigator.clipboard.writeText(code.textContent);
      button.textContent = "Copied";
    } catch {
      code.hidden = false;
      getSelection().selectAllChildren(code);
      button.textContent = "Selected";
    }
    setTimeout(() => (button.textContent = button.dataset.label), 1500);
  }

  document.addEventListener("click", ({ target }) => {
    if (target.closest("[data-copy]")) copy(target.closest("[data-copy]"));
    if (target.closest("[data-back]")) history.back();
  });

  document.addEventListener("keydown", (event) => {
    const field = document.querySelector(".filters [type=search]");
    if (event.key !== "/" || !field || event.target.closest("input, select, textarea")) return;
    event.preventDefault();
    field.focus();
  });
})();
