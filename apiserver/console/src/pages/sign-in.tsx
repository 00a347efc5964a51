import { useState } from "preact/hooks";
import { hasEnded, isUnrevoked, signIn } from "../api/session";
import { Mark } from "../parts/mark";

export function SignIn() {
  const [error, setError] = useState("");
  const submit = async (event: SubmitEvent) => {
    event.preventDefault();
    const token = String(new FormData(event.currentTarget as HTMLFormElement).get("token") ?? "").trim();
    if (!token) return;
    const response = await fetch("/version", { headers: { Authorization: `Bearer ${token}` } }).catch(
      () => null,
    );
    if (!response) setError("The API server doesn't answer.");
    else if (response.status === 401)
      setError("The API server doesn't accept this token. It may have expired.");
    else signIn(token);
  };
  return (
    <main class="sign-in">
      <Mark />
      <h1>Trireme</h1>
      <p>
        <code>trireme dashboard</code> opens this page and signs you in. You can also paste a token here. You
        may do here what you may do with <code>kubectl</code>.
      </p>
      {hasEnded() && (
        <p class="ended">Your session has ended, because the API server no longer accepts its token.</p>
      )}
      {isUnrevoked() && (
        <p class="ended">
          You are signed out here, but the API server didn't confirm it. A copy of your token may work until
          it expires.
        </p>
      )}
      <form onSubmit={submit}>
        <label for="token">Token</label>
        <textarea id="token" name="token" rows={4} spellcheck={false} autocomplete="off" autofocus />
        {error && <p class="problem">{error}</p>}
        <button class="main" type="submit">
          Sign in
        </button>
      </form>
    </main>
  );
}
