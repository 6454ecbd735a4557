import { Button } from "../ui/Button";
import { Dialog } from "../ui/Dialog";
import { SECTIONS } from "./sections";

const SHORTCUTS: [string, string[]][] = [
  ...SECTIONS.map(({ title, key }): [string, string[]] => [`Go to ${title.toLowerCase()}`, ["g", key]]),
  ["Search or filter", ["/"]],
  ["Move between cores in a heat map", ["↑", "↓"]],
  ["Switch the theme", ["t"]],
  ["Close a dialog", ["Esc"]],
  ["Show this list", ["?"]],
];

export function Help({ onClose }: { onClose(): void }) {
  return (
    <Dialog title="Keyboard shortcuts" onClose={onClose}>
      <dl class="shortcuts">
        {SHORTCUTS.map(([action, keys]) => (
          <div key={action}>
            <dt>{action}</dt>
            <dd>
              {keys.map((key, index) => (
                <kbd key={index}>{key}</kbd>
              ))}
            </dd>
          </div>
        ))}
      </dl>
      <footer>
        <Button onClick={onClose}>Close</Button>
      </footer>
    </Dialog>
  );
}
