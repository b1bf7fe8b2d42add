import { useState } from "preact/hooks";
import { signIn } from "./api.tsx";

/** The form for an administrator's name and password. `error` says why the previous session ended. */
export function SignIn({ title, error: initialError }: { readonly title: string; readonly error: string }) {
  const [user, setUser] = useState("");
  const [password, setPassword] = useState("");
  const [error, setError] = useState(initialError);
  const submit = async (event: Event): Promise<void> => {
    event.preventDefault();
    const problem = await signIn(user, password);
    if (problem === undefined) window.location.reload();
    else setError(problem);
  };
  return (
    <main class="card sign-in">
      <h2>{title}</h2>
      {error !== "" && (
        <p class="warning" role="alert">
          {error}
        </p>
      )}
      <form onSubmit={(event) => void submit(event)}>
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
    </main>
  );
}
