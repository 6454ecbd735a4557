import type { ButtonHTMLAttributes, ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { useRestriction } from "../lib/session";
import { Icon, type IconName } from "./Icon";
import { toast } from "./Toasts";

interface Props extends ButtonHTMLAttributes<HTMLButtonElement> {
  kind?: "primary" | "danger" | "destructive" | "quiet";
  icon?: IconName;
}

export function Button({ kind, icon, children, ...rest }: Props) {
  return (
    <button type="button" class={`button ${kind ?? ""}`} {...rest}>
      {icon && <Icon name={icon} />}
      {children}
    </button>
  );
}

export const IconButton = ({ label, ...rest }: Props & { icon: IconName; label: string }) => (
  <Button kind="quiet" aria-label={label} title={label} {...rest} />
);

/** Opens the dialog of a change. It is disabled for callers who may change nothing. */
export function ChangeButton({ dialog, ...rest }: Props & { dialog(close: () => void): ComponentChildren }) {
  const restriction = useRestriction();
  const [open, setOpen] = useState(false);
  return (
    <>
      <Button {...rest} {...(restriction && { disabled: true, title: restriction })} onClick={() => setOpen(true)} />
      {open && dialog(() => setOpen(false))}
    </>
  );
}

/** Absent where the browser offers no clipboard, as on plain HTTP from another host. */
export function CopyButton({ label, text }: { label: string; text(): string }) {
  const copy = () =>
    navigator.clipboard.writeText(text()).then(
      () => toast("Copied"),
      () => toast("The browser refused to copy"),
    );
  return isSecureContext ? <IconButton icon="copy" label={label} onClick={copy} /> : null;
}
