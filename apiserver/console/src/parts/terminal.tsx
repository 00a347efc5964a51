// A shell in a container: exec over a WebSocket.

import { FitAddon } from "@xterm/addon-fit";
import { Terminal as Xterm } from "@xterm/xterm";
import "@xterm/xterm/css/xterm.css";
import { useEffect, useRef, useState } from "preact/hooks";
import type { Pod } from "../api/objects";
import { token } from "../api/session";
import { strictDocument, strictly } from "./strict-document";

const PROTOCOL = "v5.channel.k8s.io";
const [STDIN, STDOUT, STDERR, ERROR, RESIZE] = [0, 1, 2, 3, 4];
/** The first one that the image has is taken. */
const SHELLS = ["bash", "sh"];

export default function Terminal({ pod }: { pod: Pod }) {
  const names: string[] = pod.spec.containers.map(({ name }) => name);
  const [container, setContainer] = useState(names[0]!);
  const [round, setRound] = useState(0);
  const [ended, setEnded] = useState("");
  const box = useRef<HTMLDivElement>(null);
  const { namespace, name } = pod.metadata;

  useEffect(() => {
    setEnded("");
    const style = getComputedStyle(box.current!);
    const terminal = new Xterm({
      documentOverride: strictDocument(),
      fontFamily: style.fontFamily,
      fontSize: 13,
      cursorBlink: true,
      theme: { background: style.backgroundColor, foreground: style.color, cursor: style.color },
      screenReaderMode: false,
    });
    const fit = new FitAddon();
    terminal.loadAddon(fit);
    strictly(() => terminal.open(box.current!));
    fit.fit();
    terminal.focus();

    let socket: WebSocket | undefined;
    let left = false;
    const write = (channel: number, text: string) => {
      if (socket?.readyState !== WebSocket.OPEN) return;
      const data = new TextEncoder().encode(text);
      const frame = new Uint8Array(data.length + 1);
      frame[0] = channel;
      frame.set(data, 1);
      socket.send(frame);
    };
    const resize = () => write(RESIZE!, JSON.stringify({ Width: terminal.cols, Height: terminal.rows }));
    const connect = ([shell, ...others]: string[]) => {
      const query = {
        container,
        command: shell!,
        stdin: "true",
        stdout: "true",
        stderr: "true",
        tty: "true",
      };
      const path = `/api/v1/namespaces/${namespace}/pods/${name}/exec?${new URLSearchParams(query)}`;
      const credential = `base64url.bearer.authorization.k8s.io.${base64url(token.value ?? "")}`;
      socket = new WebSocket(new URL(path, location.href.replace(/^http/, "ws")), [PROTOCOL, credential]);
      socket.binaryType = "arraybuffer";
      let [begun, reason] = [false, ""];
      socket.onopen = resize;
      socket.onmessage = ({ data }) => {
        const frame = new Uint8Array(data);
        if (frame.length > 1 && (frame[0] === STDOUT || frame[0] === STDERR)) {
          begun = true;
          terminal.write(frame.subarray(1));
        } else if (frame[0] === ERROR) {
          const status = JSON.parse(new TextDecoder().decode(frame.subarray(1)));
          reason = status.status === "Success" ? "" : status.message;
        }
      };
      socket.onclose = () => {
        if (left) return;
        if (reason && !begun && others.length > 0) connect(others);
        else setEnded(reason || "The session has ended.");
      };
    };
    connect(SHELLS);
    terminal.onData((text) => write(STDIN!, text));
    terminal.onResize(resize);
    const observer = new ResizeObserver(() => fit.fit());
    observer.observe(box.current!);
    return () => {
      observer.disconnect();
      left = true;
      socket?.close();
      terminal.dispose();
    };
  }, [namespace, name, container, round]);

  return (
    <div class="terminal">
      <div class="tools">
        {names.length > 1 && (
          <select
            aria-label="Container"
            value={container}
            onChange={(event) => setContainer(event.currentTarget.value)}
          >
            {names.map((name) => (
              <option key={name}>{name}</option>
            ))}
          </select>
        )}
        {ended ? (
          <>
            <span class="quiet">{ended}</span>
            <button type="button" onClick={() => setRound(round + 1)}>
              Open again
            </button>
          </>
        ) : (
          <span class="quiet">
            {name}, container {container}
          </span>
        )}
      </div>
      <div class="screen" ref={box} />
    </div>
  );
}

function base64url(text: string): string {
  return btoa(text).replaceAll("+", "-").replaceAll("/", "_").replace(/=+$/, "");
}
