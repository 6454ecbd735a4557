import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { useRoute } from "../lib/router";
import type { Session } from "../types";
import { Notice } from "../ui/Notice";
import { Prose } from "../ui/Prose";
import { Toasts } from "../ui/Toasts";
import { CurrentPage } from "./CurrentPage";
import { Help } from "./Help";
import { Sidebar } from "./Sidebar";
import { useShortcuts } from "./shortcuts";

export function Shell({ session, onLogout }: { session: Session; onLogout(): void }) {
  const [help, setHelp] = useState(false);
  useShortcuts(setHelp);

  // As after a page load, the keyboard and screen readers start at the new content.
  const main = useRef<HTMLElement>(null);
  const path = useRoute().segments.join("/");
  const shown = useRef(path);
  useLayoutEffect(() => {
    if (shown.current === path) return;
    shown.current = path;
    main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [path]);

  return (
    <div class="shell">
      <button type="button" class="skip button primary" onClick={() => main.current?.focus()}>
        Skip to content
      </button>
      <Sidebar session={session} onHelp={() => setHelp(true)} onLogout={onLogout} />
      <main ref={main} tabIndex={-1}>
        {session.restricted && (
          <Notice tone="neutral" icon="lock">
            <Prose value={session.restricted} />
          </Notice>
        )}
        <CurrentPage />
      </main>
      <Toasts />
      {help && <Help onClose={() => setHelp(false)} />}
    </div>
  );
}
