import { useEffect } from "preact/hooks";
import { navigate } from "../lib/router";
import { toggleTheme } from "../lib/theme";
import { SECTIONS } from "./sections";

const SEQUENCE_MS = 1500;

function isForPage(event: KeyboardEvent): boolean {
  const typing =
    event.target instanceof Element && event.target.matches("input:not([type=checkbox]), textarea, select");
  return !(typing || event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]"));
}

export function useShortcuts(showHelp: (show: true) => void): void {
  useEffect(() => {
    let sequenceEnds = 0;
    function onKey(event: KeyboardEvent) {
      if (!isForPage(event)) return;
      const section = event.timeStamp < sequenceEnds && SECTIONS.find(({ key }) => key === event.key);
      sequenceEnds = 0;
      if (section) navigate(`#/${section.path}`);
      else if (event.key === "g") sequenceEnds = event.timeStamp + SEQUENCE_MS;
      else if (event.key === "/") document.querySelector<HTMLElement>("input[type=search]")?.focus();
      else if (event.key === "t") toggleTheme();
      else if (event.key === "?") showHelp(true);
      else return;
      event.preventDefault();
    }
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, [showHelp]);
}
