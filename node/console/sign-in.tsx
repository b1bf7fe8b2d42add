import { useState } from "preact/hooks";
import { signIn } from "./authentication.tsx";
import { DraftList } from "./draft-list.tsx";
import { useAction } from "./use-action.tsx";

/** The form for an administrator's name and password. */
export function SignIn({ title }: { readonly title: string }) {
  const [user, setUser] = useState("");
  const [password, setPassword] = useState("");
  const [error, setError] = useState("");
  const [, action] = useAction();
  return (
    <main class="card sign-in">
      <h2>{title}</h2>
      {error !== "" && (
        <p class="warning" role="alert">
          {error}
        </p>
      )}
      <form onSubmit={action(async () => setError((await signIn(user, password)) ?? ""))}>
        <label>
          User
          <input
            autocomplete="username"
            value={user}
            onInput={({ currentTarget }) => setUser(currentTarget.value)}
            required
          />
        </label>
        <label>
          Password
          <input
            type="password"
            autocomplete="current-password"
            value={password}
            onInput={({ currentTarget }) => setPassword(currentTarget.value)}
            required
          />
        </label>
        <button type="submit">Sign in</button>
      </form>
      <p class="note">
        The user must be an administrator. If you have the cluster secret, you can instead open the URL that{" "}
        <code>dynamokv console</code> prints.
      </p>
      <DraftList showsText />
    </main>
  );
}
