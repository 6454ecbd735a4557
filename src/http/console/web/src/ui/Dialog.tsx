import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef } from "preact/hooks";
import { useSubmit } from "../lib/useSubmit";
import { Button } from "./Button";
import { Notice } from "./Notice";
import { Prose } from "./Prose";

interface DialogProps {
  title: string;
  onClose(): void;
  children: ComponentChildren;
}

/** Modal for as long as it is mounted. The browser traps the focus and gives it back. */
export function Dialog({ title, onClose, children }: DialogProps) {
  const ref = useRef<HTMLDialogElement>(null);
  const titleId = useId();
  useLayoutEffect(() => {
    const dialog = ref.current;
    dialog?.showModal();
    return () => dialog?.close();
  }, []);
  return (
    <dialog ref={ref} aria-labelledby={titleId} onClose={onClose}>
      <h2 id={titleId}>{title}</h2>
      {children}
    </dialog>
  );
}

interface FormProps extends DialogProps {
  action: string;
  destructive?: boolean;
  disabled?: boolean;
  /** Its failure is shown in the dialog. */
  onSubmit(): Promise<void>;
}

export function FormDialog({ title, onClose, children, action, destructive, disabled, onSubmit }: FormProps) {
  const { submit, busy, error } = useSubmit(onSubmit);
  return (
    <Dialog title={title} onClose={onClose}>
      <form onSubmit={submit} aria-busy={busy} autocomplete="off">
        <fieldset class="dialog-body">{children}</fieldset>
        {error && (
          <Notice tone="critical">
            <Prose value={error} />
          </Notice>
        )}
        <footer>
          <Button onClick={onClose}>Cancel</Button>
          <Button type="submit" kind={destructive ? "destructive" : "primary"} disabled={disabled} aria-disabled={busy}>
            {action}
          </Button>
        </footer>
      </form>
    </Dialog>
  );
}
