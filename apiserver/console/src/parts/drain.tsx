import { useEffect, useState } from "preact/hooks";
import type { Reference } from "../api/objects";
import { drain, type DrainOptions } from "../writes/drain";
import { Dialog } from "./dialog";

/**
 * Drains a node while the dialog is open. Closing it stops further evictions and leaves the node cordoned.
 */
export function Drain({ node, close }: { node: Reference; close: () => void }) {
  const [options, setOptions] = useState<DrainOptions>({ force: false, deleteEmptyDirData: false });
  const [state, setState] = useState<{ waiting?: string[]; error?: string; done?: boolean }>({});
  const [abort] = useState(() => new AbortController());
  useEffect(() => () => abort.abort(), []);
  const start = () => {
    setState({ waiting: [] });
    drain(node, options, (waiting) => setState({ waiting }), abort.signal).then(
      () => setState({ done: true }),
      (error: Error) => setState({ error: error.message }),
    );
  };
  const option = (name: keyof DrainOptions, text: string) => (
    <label class="check">
      <input
        type="checkbox"
        name={name}
        disabled={!!state.waiting}
        checked={options[name]}
        onChange={() => setOptions({ ...options, [name]: !options[name] })}
      />
      {text}
    </label>
  );
  return (
    <Dialog close={close}>
      <p>
        Cordon <b>{node.name}</b> and evict its pods? Disruption budgets are respected. Static pods and those
        of DaemonSets stay.
      </p>
      {option("force", "Also pods that no controller replaces")}
      {option("deleteEmptyDirData", "Also pods with emptyDir volumes, whose data is lost")}
      <div role="status">
        {state.error && <p class="problem">{state.error}</p>}
        {state.done && <p class="state ok">Drained</p>}
        {state.waiting && <p class="state pending">Draining; keep this open</p>}
        <ul class="quiet">
          {state.waiting?.map((line) => (
            <li key={line}>{line}</li>
          ))}
        </ul>
      </div>
      <div class="buttons">
        <button type="button" autofocus onClick={close}>
          {state.waiting ? "Stop" : state.done ? "Close" : "Cancel"}
        </button>
        <button type="button" class="danger main" disabled={!!state.waiting || state.done} onClick={start}>
          Drain
        </button>
      </div>
    </Dialog>
  );
}
