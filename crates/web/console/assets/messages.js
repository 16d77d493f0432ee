// Continues a search until the page is full, and polls the live tail. The server renders all records.
"use strict";

{
  const POLL_INTERVAL_MS = 500;
  const LIVE_ROWS_MAX = 500;
  const byId = (id) => document.getElementById(id);
  const [rows, more, search] = ["rows", "more", "search"].map(byId);
  const button = more.querySelector("button");
  const live = Boolean(more.closest(".live"));
  const unread = () => Number(byId("position").dataset.unread);
  let running;
  let skipped = 0;
  let unjudged = Number(byId("unjudged").dataset.count);

  /** Requests the next step and adds its rows to the page. */
  const step = async (signal) => {
    const response = await fetch(more.action, { method: "POST", body: new URLSearchParams(new FormData(more)), signal });
    if (response.status === 401) location.reload();
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    if (!response.ok) throw new Error(page.querySelector("main [role=alert]")?.textContent ?? response.statusText);
    rows[live ? "prepend" : "append"](...page.getElementById("rows").children);
    for (const id of ["position", "problem", "none"]) {
      if (!byId(id).isEqualNode(page.getElementById(id))) byId(id).replaceWith(page.getElementById(id));
    }
    unjudged += Number(page.getElementById("unjudged").dataset.count);
    byId("unjudged").hidden = !unjudged;
    byId("unjudged").querySelector("b").textContent = unjudged.toLocaleString("en");
    if (!live) return;
    [...rows.children].slice(LIVE_ROWS_MAX).forEach((row) => row.remove());
    skipped += unread();
    if (skipped) byId("skipped").textContent = `Skipped ${skipped.toLocaleString("en")} offsets to keep up`;
  };

  /** Runs steps until one page has been added to `shown` rows, or until the user stops it. */
  const run = async (shown) => {
    const { signal } = (running = new AbortController());
    [button.textContent, more.ariaBusy] = [live ? "Pause" : "Stop", true];
    try {
      do {
        if (live) await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
        if (!live || !document.hidden) await step(signal);
      } while (wantsMore(shown));
    } catch (error) {
      if (!signal.aborted) Object.assign(byId("problem"), { hidden: false, textContent: `Reading stopped: ${error.message}` });
    }
    [running, button.textContent, more.ariaBusy] = [null, "Continue", false];
    button.hidden = !new FormData(more).get("cursor");
  };

  const wantsMore = (shown) => live || (unread() > 0 && rows.children.length - shown < byId("position").dataset.pageRows);

  more.addEventListener("submit", (event) => {
    event.preventDefault();
    if (running) running.abort();
    else run(rows.children.length);
  });

  const showLocalTime = (row) => {
    const time = row.querySelector("[data-time]");
    if (time) time.textContent = new Date(Number(time.dataset.time)).toLocaleString([], { timeZoneName: "longOffset" });
  };
  rows.querySelectorAll("[open]").forEach(showLocalTime);
  rows.addEventListener("toggle", ({ target }) => {
    showLocalTime(target);
    // Pause the live tail when the user expands a message, which would otherwise scroll away.
    if (live && target.open) running?.abort();
  }, { capture: true });

  search?.elements.order.addEventListener("change", () => search.requestSubmit());
  // Defaults are left out, which keeps the URL short enough to share.
  search?.addEventListener("formdata", ({ formData }) => {
    for (const field of search.elements) if (!field.value || field.selectedIndex === 0) formData.delete(field.name);
  });

  if (wantsMore(0)) run(0);
}
