// Helps the pages about changes: it waits for slow answers, and carries typed keys from step to step.

const parse = async (response) => new DOMParser().parseFromString(await response.text(), "text/html");

const keys = document.getElementById("change-keys");
const region = document.getElementById("changes");
const hasKeys = () => [...keys.querySelectorAll("[type=password]")].some((field) => field.value);

function followWaiting() {
  const link = region.querySelector("[data-follow]");
  if (link) takeStep(link.getAttribute("href"), { isNew: false });
}

// Takes a step without leaving the page, so that the keys stay in their fields, and a refused `form` keeps its values.
// `fields` make it a change. `isNew` gives the step its own place in the browser's history.
async function takeStep(address, { form, fields = [], isNew = true } = {}) {
  region.setAttribute("aria-busy", "true");
  try {
    const body = new URLSearchParams([...new FormData(keys), ...fields]);
    const response = await fetch(address, { method: "POST", body, headers: { "Holdfast-Refresh": "1" } });
    if (response.redirected) {
      // A new plan needs the keys, and a job's page does not.
      const isPlan = new URL(response.url).pathname.endsWith("/undo");
      return isPlan && hasKeys() ? await takeStep(response.url) : location.assign(response.url);
    }
    const page = await parse(response);
    const detail = page.querySelector("[role=alert]:has(> .callout.bad)");
    if (!response.ok && form?.isConnected) {
      return form.dispatchEvent(new CustomEvent("holdfast:refused", { bubbles: true, detail }));
    }
    region.replaceChildren(...(page.getElementById("changes")?.childNodes ?? [detail]));
    if (isNew) history.pushState(null, "", region.querySelector("[data-address]")?.dataset.address ?? address);
    if (isNew) scrollTo(0, 0);
    followWaiting();
  } catch {
    region.prepend("The connection to the coordinator is lost.");
  } finally {
    region.removeAttribute("aria-busy");
  }
}

if (keys) {
  document.addEventListener("click", (event) => {
    const link = event.target.closest("a[data-step]");
    if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    takeStep(link.getAttribute("href"));
  });
  document.addEventListener("submit", (event) => {
    const form = event.target;
    if (form !== keys && !form.hasAttribute("data-step")) return;
    event.preventDefault();
    if (region.hasAttribute("aria-busy")) return;
    const [address, fields] = [form.getAttribute("action"), [...new FormData(form, event.submitter)]];
    if (form === keys) takeStep(location.href, { isNew: false });
    else if (form.method === "get") takeStep(`${address}?${new URLSearchParams(fields)}`, { form });
    else takeStep(address, { form, fields });
  });
  addEventListener("popstate", () => takeStep(location.href, { isNew: false }));
  followWaiting();
}
