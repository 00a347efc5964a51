// The data of ConfigMaps and Secrets.

import { useState } from "preact/hooks";
import type { ConfigMap } from "../api/objects";
import { Part } from "./parts";

export function Data({ object, secret }: { object: ConfigMap; secret: boolean }) {
  const [shown, show] = useState(!secret);
  const texts = Object.entries<string>(object.data ?? {}).map(
    ([key, value]) => [key, secret ? decoded(value) : value] as const,
  );
  const entries = [
    ...texts,
    ...Object.entries<string>(object.binaryData ?? {}).map(([key, value]) => [key, decoded(value)] as const),
  ];
  return (
    <Part title="Data">
      {entries.length === 0 && <p class="quiet">There is no data in it.</p>}
      {secret && entries.length > 0 && (
        <button type="button" onClick={() => show(!shown)}>
          {shown ? "Hide values" : "Show values"}
        </button>
      )}
      {entries.map(([key, value]) => (
        <details key={key} open={shown && entries.length < 4}>
          <summary>
            <code>{key}</code>
          </summary>
          <pre>{shown ? value || <i class="none">empty</i> : "••••••••"}</pre>
        </details>
      ))}
    </Part>
  );
}

function decoded(value: string): string {
  const data = Uint8Array.from(atob(value), (character) => character.charCodeAt(0));
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(data);
  } catch {
    return `${data.length} bytes`;
  }
}
