// Theme, keyboard shortcuts, confirmations and live updates. Pages also work without this script.
"use strict";

{
  const root = document.documentElement;
  const REFRESH_TIMEOUT_MS = 10000;

  // Runs before the first paint, so the page never flashes in the other theme.
  root.dataset.theme = localStorage.getItem("theme") ?? "";

  addEventListener("click", ({ target }) => {
    if (target.id !== "theme") return;
    const preferred = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
    root.dataset.theme = (root.dataset.theme || preferred) === "dark" ? "light" : "dark";
    localStorage.setItem("theme", root.dataset.theme);
  });

  // Live updates must not reload the page after a form was submitted, because that would cancel the form's navigation.
  let isSubmitting;
  addEventListener("pageshow", () => (isSubmitting = false));
  addEventListener("submit", (event) => {
    const question = event.target.dataset.confirm;
    if (question && !confirm(question)) event.preventDefault();
    isSubmitting = !event.defaultPrevented;
  });

  let previousKey;
  addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches("input, textarea, select")) return;
    const search = document.querySelector("[type=search]");
    if (previousKey === "g") {
      document.querySelector(`[data-key="${CSS.escape(event.key)}"]`)?.click();
    } else if (event.key === "/" && search) {
      event.preventDefault();
      search.focus();
    }
    previousKey = event.key;
  });

  /** Updates `node` in place to match `fresh`, which preserves focus, selection and scroll positions. */
  const patch = (node, fresh) => {
    if (node.isEqualNode(fresh)) return;
    // A link or form with a new target is replaced, so that focus never moves to another action.
    const sameShape = node.cloneNode().isEqualNode(fresh.cloneNode()) && node.childNodes.length === fresh.childNodes.length;
    if (!sameShape) return node.replaceWith(fresh);
    [...fresh.childNodes].forEach((child, index) => patch(node.childNodes[index], child));
  };

  /** Reloads the element with `data-live="SECONDS"` at that interval while the tab is visible. */
  const refresh = async () => {
    for (let live; (live = document.querySelector("[data-live]")); ) {
      await new Promise((resolve) => setTimeout(resolve, live.dataset.live * 1000));
      if (document.hidden) continue;
      let fresh;
      try {
        const response = await fetch(location.href, { signal: AbortSignal.timeout(REFRESH_TIMEOUT_MS) });
        if (isSubmitting) continue;
        // The session has ended, or the topic or group that the page shows was deleted.
        if (response.redirected || [401, 403, 404].includes(response.status)) return location.reload();
        const page = new DOMParser().parseFromString(await response.text(), "text/html");
        fresh = page.querySelector("[data-live]");
        if (fresh) patch(document.getElementById("outdated"), page.getElementById("outdated"));
      } catch {
        // The node is unreachable. The page shows a notice about that.
      }
      document.getElementById("stale").hidden = Boolean(fresh);
      if (fresh) patch(live, fresh);
    }
  };
  addEventListener("DOMContentLoaded", refresh);
}
