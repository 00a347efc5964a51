import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";

/** A modal dialog that is open as long as it is rendered. */
export function Dialog({ close, children }: { close: () => void; children: ComponentChildren }) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => dialog.current!.showModal(), []);
  return (
    <dialog class="question" ref={dialog} onClose={close}>
      {children}
    </dialog>
  );
}

/** Asks before something that can't be undone. */
export function Confirm(props: {
  verb: string;
  confirm: () => void;
  close: () => void;
  children: ComponentChildren;
}) {
  return (
    <Dialog close={props.close}>
      {props.children}
      <div class="buttons">
        <button type="button" autofocus onClick={props.close}>
          Cancel
        </button>
        <button
          type="button"
          class="danger main"
          onClick={() => {
            props.close();
            props.confirm();
          }}
        >
          {props.verb}
        </button>
      </div>
    </Dialog>
  );
}

/** Shell commands, ready to be copied. */
export function Commands({ lines }: { lines: string[] }) {
  return (
    <div class="commands">
      <pre>{lines.join("\n")}</pre>
      <button type="button" onClick={() => void navigator.clipboard.writeText(lines.join("\n"))}>
        Copy
      </button>
    </div>
  );
}
