// Helps the pages about changes: it waits for slow answers, and carries typed keys from step to step.

const parse = async (response) => new DOMParser().parseFromString(await response.text(), "text/html");

const keys = document.getElementById("change-keys");
const hasKeys = () => [...keys.querySelectorAll("[type=password]")].some((field) => field.value);
const followWaiting = () => document.querySelector("[data-follow]")?.click();

// Takes a step without leaving the page, so that the keys stay in their fields.
async function postStep(address, fields = []) {
  const region = document.getElementById("changes");
  region.setAttribute("aria-busy", "true");
  try {
    const body = new URLSearchParams([...new FormData(keys), ...fields]);
    const response = await fetch(address, { method: "POST", body });
    if (response.redirected) {
      // A new plan needs the keys, and a job's page does not.
      const isPlan = new URL(response.url).pathname.endsWith("/undo");
      return isPlan ? await postStep(response.url) : location.assign(response.url);
    }
    const page = await parse(response);
    const fresh = page.getElementById("changes")?.childNodes ?? page.querySelectorAll("[role=alert]");
    region.replaceChildren(...fresh);
    if (!fields.length) keys.action = address;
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
    if (!link || !hasKeys()) return;
    event.preventDefault();
    postStep(link.getAttribute("href"));
  });
  document.addEventListener("submit", (event) => {
    const form = event.target;
    if (!hasKeys() || !(form === keys || form.hasAttribute("data-step"))) return;
    event.preventDefault();
    const [address, fields] = [form.getAttribute("action"), form === keys ? [] : [...new FormData(form, event.submitter)]];
    if (form.method === "get") postStep(`${address}?${new URLSearchParams(fields)}`);
    else postStep(address, fields);
  });
  followWaiting();
}
