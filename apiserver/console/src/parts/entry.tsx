import { useSignal } from "@preact/signals";

/**
 * A text field for values of which every prefix would start a request: the text counts at Enter, or when the
 * field is left.
 */
export function Entry(props: {
  class: string;
  label: string;
  placeholder: string;
  value: string;
  set: (value: string) => void;
}) {
  const typed = useSignal<string | null>(null);
  const commit = (text: string) => {
    typed.value = null;
    if (text.trim() !== props.value) props.set(text.trim());
  };
  return (
    <input
      class={props.class}
      aria-label={props.label}
      placeholder={props.placeholder}
      value={typed.value ?? props.value}
      onInput={(event) => (typed.value = event.currentTarget.value)}
      onKeyDown={(event) => event.key === "Enter" && commit(event.currentTarget.value)}
      onBlur={(event) => typed.value !== null && commit(event.currentTarget.value)}
    />
  );
}
