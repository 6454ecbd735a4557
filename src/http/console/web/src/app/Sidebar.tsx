import { asApiError, send } from "../lib/api";
import { useRoute } from "../lib/router";
import { toggleTheme } from "../lib/theme";
import type { Session } from "../types";
import { IconButton } from "../ui/Button";
import { Icon } from "../ui/Icon";
import { Name } from "../ui/Text";
import { toast } from "../ui/Toasts";
import { Brand } from "./Brand";
import { SECTIONS } from "./sections";

export function Sidebar({ session, onHelp, onLogout }: { session: Session; onHelp(): void; onLogout(): void }) {
  const [current = ""] = useRoute().segments;
  const canLogOut = session.principal !== null && session.login !== "certificate";
  const logOut = () =>
    send("DELETE", "/v1/session").then(onLogout, (error) => toast(`Not logged out. ${asApiError(error).message}`));
  return (
    <aside class="sidebar">
      <Brand />
      <nav aria-label="Main">
        {SECTIONS.map(({ path, title, icon }) => (
          <a key={path} href={`#/${path}`} aria-current={path === current ? "page" : undefined}>
            <Icon name={icon} />
            {title}
          </a>
        ))}
      </nav>
      <footer>
        {session.principal !== null && <Name value={session.principal} />}
        <small>
          Node {session.node_id} · {session.version}
        </small>
        <div>
          <IconButton icon="theme" label="Switch the theme" onClick={toggleTheme} />
          <IconButton icon="keyboard" label="Keyboard shortcuts" onClick={onHelp} />
          {canLogOut && <IconButton icon="logout" label="Log out" onClick={logOut} />}
        </div>
      </footer>
    </aside>
  );
}
