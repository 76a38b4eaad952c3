// Keeps a page fresh, and adds the keys and the choice of colours. Every page and form works without it.
"use strict";
const POLL_MS = 2000;
const STALE_MS = 5000;
const root = document.documentElement;
root.dataset.theme = localStorage.getItem("theme") ?? "";

// Changes only what differs, so that focus, selection, scrolling and typed text stay.
function update(old, fresh) {
  if (old.isEqualNode(fresh)) return;
  if (!old.cloneNode(false).isEqualNode(fresh.cloneNode(false))) return old.replaceWith(fresh);
  const [olds, freshes] = [[...old.childNodes], [...fresh.childNodes]];
  freshes.forEach((child, index) => (olds[index] ? update(olds[index], child) : old.append(child)));
  olds.slice(freshes.length).forEach((child) => child.remove());
}

async function keepFresh() {
  const age = document.querySelector("#age");
  let heard = new Date();
  while (document.querySelector("main[data-live]")) {
    const isStale = Date.now() - heard > STALE_MS;
    const text = isStale ? `no answer since ${heard.toLocaleTimeString()}` : "live";
    // A screen reader speaks at every assignment.
    if (age.textContent !== text) age.textContent = text;
    age.className = isStale ? "bad" : "q";
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    const html = await fetch(location.href, { signal: AbortSignal.timeout(STALE_MS) }).then((it) => it.text()).catch(() => "");
    const page = new DOMParser().parseFromString(html, "text/html");
    if (page.querySelector("main")) {
      update(document.querySelector("main"), page.querySelector("main"));
      document.title = page.title;
      heard = new Date();
    }
  }
  age.textContent = "";
}

addEventListener("DOMContentLoaded", () => {
  const theme = document.querySelector("#theme");
  theme.hidden = false;
  theme.addEventListener("click", () => {
    const isDark = root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
    root.dataset.theme = isDark ? "light" : "dark";
    localStorage.setItem("theme", root.dataset.theme);
  });
  keepFresh();
});

addEventListener("keydown", (event) => {
  const filter = document.querySelector("#filter");
  if (event.key === "/" && filter && !event.target.matches("input")) {
    event.preventDefault();
    filter.focus();
  }
});
