// The restore form. The server renders its regions; this script asks for them, and picks instants.
// Times are microseconds since 1970.

const SNAP_PIXELS = 6;
const TYPING_MS = 350;
const POLL_MS = 700;
// The changes are read again if the timeline has moved by more than this share of its width.
const MAX_SHIFT = 0.002;

const form = document.getElementById("restore");
const byId = (id) => document.getElementById(id);
const field = (name) => form.querySelector(`[name="${name}"]`);
const chosen = () => form.querySelector('[name="object"]:checked');

// Requests.

class Failure extends Error {
  constructor(content) {
    super();
    this.content = content;
  }
}

async function load(url, options) {
  const response = await fetch(url, options);
  if (response.redirected) throw new Failure("Your session has ended. Reload the page to log in.");
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  if (!response.ok) throw new Failure(page.querySelector(".callout.bad"));
  return page;
}

function post(action, signal, more = {}) {
  const body = new URLSearchParams([...new FormData(form), ...Object.entries(more)]);
  return load(`${form.getAttribute("action")}/${action}`, { method: "POST", body, signal });
}

function report(id, error) {
  let content = error.content ?? "The coordinator does not answer. Try again.";
  if (typeof content === "string") {
    content = Object.assign(document.createElement("div"), { className: "callout bad", textContent: content });
  }
  content.setAttribute("role", "alert");
  byId(id)?.replaceChildren(content);
}

// Replaces regions, and keeps the focus, the scroll position and what the reader has opened.
function swap(page, ...ids) {
  const focused = document.activeElement;
  const opened = [...form.querySelectorAll("details[id][open]")];
  const scrolled = byId("object-rows")?.scrollTop ?? 0;
  for (const id of ids) byId(id).replaceWith(page.getElementById(id));
  for (const { id } of opened) byId(id)?.toggleAttribute("open", true);
  if (byId("object-rows")) byId("object-rows").scrollTop = scrolled;
  if (!focused.isConnected) (focused.name === "object" ? chosen() : byId(focused.id))?.focus();
}

// A new request of one kind cancels the one before it.
const requests = {};
let timer;

function cancel(kind) {
  requests[kind]?.abort();
  requests[kind] = new AbortController();
  return requests[kind].signal;
}

function later(action) {
  clearTimeout(timer);
  timer = setTimeout(action, TYPING_MS);
}

// The timeline and the list of objects.

function discardContents() {
  clearTimeout(timer);
  discardPlan();
  form.setAttribute("aria-busy", "true");
  return cancel("contents");
}

async function loadContents(more) {
  const signal = discardContents();
  const typed = byId("time").value;
  try {
    swap(await post("contents", signal, more), "timeline", "instant", "chains", "objects");
  } catch (error) {
    if (signal.aborted) return;
    // The instant of the last answer is no longer the chosen one.
    field("as_of")?.remove();
    report("failure", error);
    form.removeAttribute("aria-busy");
    return loadPlan();
  }
  form.removeAttribute("aria-busy");
  byId("failure").replaceChildren();
  // Keep what the reader has typed since the request.
  if (byId("time").value === typed) byId("time").value = byId("instant").dataset.typed ?? "";
  if (form.querySelector("[data-needs-access]")) byId("access").open = true;
  filter();
  loadPlan();
  loadActivity();
  if (byId("objects").hasAttribute("data-unchecked")) checkServers(signal);
}

// The period of the chart of changes, and the keys that opened it. `null`: it has none.
let charted = null;

// Draws the changes of the timeline's period above it, so that one axis serves both.
async function loadActivity() {
  const region = byId("activity");
  const { from, to } = byId("timeline").dataset;
  if (!region || !from) return;
  const isNear = (time, other) => Math.abs(time - other) <= MAX_SHIFT * (to - from);
  const body = new URLSearchParams(["csrf", "passphrase", "kms"].map((name) => [name, field(name).value]));
  if (charted?.keys === String(body) && isNear(from, charted.from) && isNear(to, charted.to)) return;
  charted = { from, to, keys: String(body) };
  const signal = cancel("activity");
  const query = new URLSearchParams({ since: inFull(from), until: inFull(to) });
  region.setAttribute("aria-busy", "true");
  try {
    for (;;) {
      const page = await load(`${region.dataset.load}?${query}`, { method: "POST", body, signal });
      const waiting = page.querySelector("[data-continuation]");
      region.replaceChildren(...page.getElementById("activity").childNodes);
      if (!waiting) break;
      query.set("continuation", waiting.dataset.continuation);
    }
  } catch (error) {
    if (signal.aborted) return;
    charted = null;
    report("activity", error);
  }
  region.removeAttribute("aria-busy");
}

// Asks which objects the servers no longer have. The list is usable without the answer.
async function checkServers(signal) {
  const page = await post("contents", signal, { check: "1" }).catch(() => null);
  const checked = page?.querySelector('[name="checked"]');
  if (!checked || signal.aborted) return;
  if (page.querySelector('[name="missing"]')) {
    const value = chosen()?.value;
    for (const radio of page.querySelectorAll('[name="object"]')) radio.checked = radio.value === value;
    swap(page, "objects");
    filter();
    // What the page says about the chosen time depends on whether the chosen object is gone.
    if (chosen()?.closest(".gone")) loadContents();
  } else {
    byId("objects").append(checked);
    byId("objects").removeAttribute("data-unchecked");
  }
}

function filter() {
  const words = field("q").value.toLowerCase().split(/\s+/);
  for (const row of form.querySelectorAll(".object")) {
    row.hidden = !words.every((word) => row.dataset.name.toLowerCase().includes(word));
  }
  for (const group of form.querySelectorAll(".objects fieldset")) {
    group.hidden = !group.querySelector(".object:not([hidden])");
  }
  form.querySelector(".no-match")?.toggleAttribute("hidden", !!form.querySelector(".object:not([hidden])"));
}

// Puts the choices into the address, so that the page can be reloaded and linked to.
function remember() {
  const values = new FormData(form);
  // A shortfall is accepted anew each time.
  const options = [...byId("how").querySelectorAll("[name]:not([name=accept], #plan *)")];
  const names = options.filter((it) => it.selectedIndex !== 0).map((it) => it.name);
  const pairs = ["track", "range", "at", "object", "older", "member", ...names].map((name) => [name, values.get(name)]);
  history.replaceState(null, "", `?${new URLSearchParams(pairs.filter(([, value]) => value))}`);
}

function chooseTime(text) {
  field("at").value = text;
  loadContents();
}

function chooseObject(radio) {
  field("new_name").value = "";
  // What the page says about the chosen time depends on whether the chosen object is gone.
  const isExplained = radio.closest(".gone") || form.querySelector("[data-of-object]");
  if (isExplained || form.hasAttribute("aria-busy")) return loadContents();
  loadPlan();
}

// The dry run and the start.

function discardPlan() {
  byId("start")?.toggleAttribute("disabled", true);
  byId("plan").setAttribute("aria-busy", "true");
  return cancel("plan");
}

async function loadPlan() {
  const signal = discardPlan();
  remember();
  const kind = field("as_of") && chosen()?.value.split(":")[0];
  for (const part of form.querySelectorAll("[data-for]")) {
    part.hidden = !part.dataset.for.split(" ").includes(kind);
  }
  if (!kind) return swap(byId("no-plan").content.cloneNode(true), "plan");
  try {
    swap(await post("plan", signal), "plan");
    field("new_name").placeholder = byId("plan").dataset.placeholder;
  } catch (error) {
    if (signal.aborted) return;
    report("plan", error);
    byId("plan").removeAttribute("aria-busy");
  }
}

async function start(button) {
  button.disabled = true;
  try {
    location.assign((await post("restore")).getElementById("started").getAttribute("href"));
  } catch (error) {
    // The request key stays, so another click finds the job if only the answer was lost.
    report("start-failure", error);
    button.disabled = byId("plan").hasAttribute("aria-busy");
  }
}

async function backUp(button) {
  button.disabled = true;
  try {
    swap(await post("backup"), "backup");
    while (byId("backup").dataset.poll) {
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
      swap(await load(byId("backup").dataset.poll), "backup");
    }
  } catch (error) {
    byId("backup").removeAttribute("aria-busy");
    report("backup", error);
    // The cluster may lack a key or the store's credentials.
    byId("access").open = true;
  }
  loadContents();
}

// Picking an instant.

function scaleOf(slider) {
  const numbers = (text, separator) => text.split(separator).filter(Boolean).map(Number);
  const { from, to } = byId("timeline").dataset;
  return {
    from: Number(from),
    length: to - from,
    newest: Number(slider.getAttribute("aria-valuemax")),
    ends: numbers(slider.dataset.ends, " "),
    history: slider.dataset.history.split(" ").filter(Boolean).map((span) => numbers(span, "-")),
  };
}

const hasHistory = ({ history }, time) => history.some(([from, to]) => from < time && time <= to);

// Returns the restorable instant that is nearest to the pointer. A time after the newest backup
// stays as it is, because one more backup can reach it.
function timeAt(slider, x) {
  const scale = scaleOf(slider);
  const box = slider.getBoundingClientRect();
  const share = Math.min(Math.max((x - box.left) / box.width, 0), 1);
  const time = Math.round(scale.from + share * scale.length);
  const distance = (end) => Math.abs(end - time);
  const [end] = scale.ends.toSorted((a, b) => distance(a) - distance(b));
  if (end === undefined) return time;
  const isNear = distance(end) <= (SNAP_PIXELS * scale.length) / box.width;
  return !isNear && (hasHistory(scale, time) || time > scale.newest) ? time : end;
}

// Arrows move through history in small steps, and skip gaps. Page keys move between backups.
function timeAfterKey(slider, key) {
  const scale = scaleOf(slider);
  const time = Number(slider.getAttribute("aria-valuenow"));
  const before = scale.ends.findLast((end) => end < time) ?? Math.min(time, scale.from - 1);
  const after = scale.ends.find((end) => end > time) ?? Math.min(scale.newest, scale.from + scale.length + 1);
  const step = (target, end) => (hasHistory(scale, target) ? target : end);
  const length = Math.round(scale.length / 100);
  const earlier = step(Math.max(time - length, before), before);
  const further = step(Math.min(time + length, after), after);
  return {
    ArrowLeft: earlier,
    ArrowDown: earlier,
    ArrowRight: further,
    ArrowUp: further,
    PageDown: before,
    PageUp: after,
    Home: Number(slider.getAttribute("aria-valuemin")),
    End: scale.newest,
  }[key];
}

function inWords(time) {
  const { timeZone } = byId("timeline").dataset;
  return new Date(time / 1000).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium", timeZone });
}

// Writes a time as the server reads it, to the microsecond.
function inFull(time) {
  const fraction = String(time % 1e6).padStart(6, "0");
  return new Date(Math.floor(time / 1e6) * 1000).toISOString().replace(".000", `.${fraction}`);
}

function percent(slider, time) {
  const { from, length } = scaleOf(slider);
  return `${Math.min(Math.max((100 * (time - from)) / length, 0), 100)}%`;
}

function showLabel(slider, time) {
  const label = slider.querySelector(".label") ?? slider.appendChild(document.createElement("span"));
  Object.assign(label, { className: "label", textContent: inWords(time) });
  label.style.setProperty("--x", percent(slider, time));
}

function moveCursor(slider, time) {
  for (const track of form.querySelectorAll(".track")) track.classList.toggle("selected", track.contains(slider));
  slider.querySelector(".cursor").setAttribute("x", percent(slider, time));
  slider.setAttribute("aria-valuenow", time);
  slider.setAttribute("aria-valuetext", inWords(time));
  showLabel(slider, time);
  field("at").value = inFull(time);
  field("track").value = slider.closest(".track").dataset.track;
}

function listenToTimeline() {
  let drag = null;
  form.addEventListener("pointerdown", (event) => {
    const slider = event.target.closest(".slider");
    if (!slider || event.button !== 0) return;
    drag = { at: field("at").value, track: field("track").value };
    discardContents();
    slider.setPointerCapture(event.pointerId);
    moveCursor(slider, timeAt(slider, event.clientX));
  });
  form.addEventListener("pointermove", (event) => {
    const slider = event.target.closest(".slider");
    if (slider) (drag ? moveCursor : showLabel)(slider, timeAt(slider, event.clientX));
  });
  for (const type of ["pointerup", "pointercancel"]) {
    document.addEventListener(type, () => {
      if (!drag) return;
      // A finger that scrolls the page chooses nothing.
      if (type === "pointercancel") [field("at").value, field("track").value] = [drag.at, drag.track];
      drag = null;
      loadContents();
    });
  }
  form.addEventListener("keydown", (event) => {
    const slider = event.target.closest(".slider");
    const time = slider && !event.altKey && timeAfterKey(slider, event.key);
    if (!time) return;
    event.preventDefault();
    discardContents();
    moveCursor(slider, time);
    later(loadContents);
  });
}

function listenToControls() {
  form.addEventListener("submit", (event) => event.preventDefault());
  form.addEventListener("click", ({ target }) => {
    const button = target.closest("button");
    if (!button) return;
    if (button.id === "start") start(button);
    if ("at" in button.dataset) chooseTime(button.dataset.at);
    if ("backUp" in button.dataset) backUp(button);
    if ("reload" in button.dataset) loadContents();
    if ("older" in button.dataset) loadContents({ older: "1" });
    if ("check" in button.dataset) loadPlan();
  });
  form.addEventListener("change", ({ target }) => {
    if (target.id === "time") chooseTime(target.value);
    if (target.name === "object") chooseObject(target);
    if (target.name === "range") field("until")?.remove();
    if (["range", "member"].includes(target.name) || target.closest("#access")) loadContents();
  });
  form.addEventListener("input", ({ target }) => {
    const isSearch = target.name === "q";
    if (isSearch) filter();
    if (isSearch && byId("objects").hasAttribute("data-partial")) {
      discardContents();
      later(loadContents);
    } else if (target.closest("#how") && !form.hasAttribute("aria-busy")) {
      discardPlan();
      later(loadPlan);
    }
  });
}

// Shows a new backup, unless the reader is in the middle of choosing.
function followBackups() {
  const newest = () => document.querySelector("[data-newest]")?.dataset.newest;
  let shown = newest();
  document.addEventListener("holdfast:updated", () => {
    const isChoosing = chosen() || form.hasAttribute("aria-busy") || document.activeElement === byId("time");
    if (shown === newest() || isChoosing) return;
    shown = newest();
    loadContents();
  });
}

if (form) {
  listenToTimeline();
  listenToControls();
  followBackups();
  loadContents();
}
