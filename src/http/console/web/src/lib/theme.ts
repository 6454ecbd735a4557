import { createStore, useStore } from "./store";

export type Theme = "light" | "dark";

const KEY = "ringmain.theme";
const prefersDark = matchMedia("(prefers-color-scheme: dark)");
const systemTheme = (): Theme => (prefersDark.matches ? "dark" : "light");

function savedTheme(): Theme | null {
  try {
    const saved = localStorage.getItem(KEY);
    return saved === "light" || saved === "dark" ? saved : null;
  } catch {
    return null;
  }
}

const theme = createStore(savedTheme() ?? systemTheme());
document.documentElement.dataset.theme = theme.get();
theme.subscribe((value) => {
  document.documentElement.dataset.theme = value;
});
prefersDark.addEventListener("change", () => theme.set(savedTheme() ?? systemTheme()));

export const useTheme = () => useStore(theme);

/** Switching back to the system's theme follows the system again. */
export function toggleTheme(): void {
  const next = theme.get() === "dark" ? "light" : "dark";
  theme.set(next);
  try {
    if (next === systemTheme()) localStorage.removeItem(KEY);
    else localStorage.setItem(KEY, next);
  } catch {
    // Where storage is blocked, the choice lasts until the page is loaded again.
  }
}
