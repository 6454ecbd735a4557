import type { InputHTMLAttributes } from "preact";
import { useId } from "preact/hooks";

interface Common<T> {
  label: string;
  value: T;
  onValue(value: T): void;
}

type InputProps = Common<string> & { hint?: string } & Pick<
    InputHTMLAttributes<HTMLInputElement>,
    "type" | "required" | "placeholder" | "min" | "max" | "step" | "pattern" | "autocomplete" | "disabled" | "autofocus"
  >;

export function Input({ label, hint, onValue, ...rest }: InputProps) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <input
        id={id}
        spellcheck={false}
        aria-describedby={hint && `${id}-hint`}
        onInput={(event) => onValue(event.currentTarget.value)}
        {...rest}
      />
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

export function TextArea({ label, onValue, ...rest }: Common<string> & { disabled?: boolean; rows?: number }) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <textarea id={id} rows={6} spellcheck={false} onInput={(event) => onValue(event.currentTarget.value)} {...rest} />
    </div>
  );
}

/** `options` are pairs of value and label. */
export function Select<T extends string>({ label, value, onValue, options }: Common<T> & { options: [T, string][] }) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <select id={id} value={value} onChange={(event) => onValue(event.currentTarget.value as T)}>
        {options.map(([option, text]) => (
          <option key={option} value={option}>
            {text}
          </option>
        ))}
      </select>
    </div>
  );
}

export function Checkbox({ label, value, onValue }: Common<boolean>) {
  return (
    <label class="checkbox">
      <input type="checkbox" checked={value} onChange={(event) => onValue(event.currentTarget.checked)} />
      {label}
    </label>
  );
}

/** A few choices side by side. */
export function Segmented<T extends string>({
  label,
  value,
  onValue,
  options,
}: Common<T> & { options: [T, string][] }) {
  return (
    <fieldset class="segmented" aria-label={label}>
      {options.map(([option, text]) => (
        <button key={option} type="button" aria-pressed={option === value} onClick={() => onValue(option)}>
          {text}
        </button>
      ))}
    </fieldset>
  );
}

/** An empty field leaves the choice to the broker. */
export const optionalNumber = (text: string) => (text === "" ? undefined : Number(text));
