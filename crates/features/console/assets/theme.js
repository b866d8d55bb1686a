// Light and dark. The system decides until the user does.

const ITEM = "quorate-theme";
const system = matchMedia("(prefers-color-scheme: dark)");

export function applyTheme() {
  document.documentElement.dataset.theme = localStorage.getItem(ITEM) ?? (system.matches ? "dark" : "light");
}

export function toggleTheme() {
  const wantsDark = document.documentElement.dataset.theme !== "dark";
  if (wantsDark === system.matches) localStorage.removeItem(ITEM);
  else localStorage.setItem(ITEM, wantsDark ? "dark" : "light");
  applyTheme();
}

system.addEventListener("change", applyTheme);
