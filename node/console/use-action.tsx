import { useRef, useState } from "preact/hooks";

type Action = (run: () => unknown) => (event: Event) => void;

/**
 * For the buttons of one form that change something. Returns whether an action is running, and a function that
 * makes an action into a click handler. A handler does nothing while an action runs. It also ignores the second
 * click of a double click, which can hit a button that the first has put under the pointer.
 */
export function useAction(): readonly [isBusy: boolean, action: Action] {
  const [isBusy, setIsBusy] = useState(false);
  // The state changes only with the next rendering, and another click can come before that.
  const isRunning = useRef(false);
  const runOnce = async (run: () => unknown): Promise<void> => {
    setIsBusy((isRunning.current = true));
    try {
      await run();
    } finally {
      setIsBusy((isRunning.current = false));
    }
  };
  const action: Action = (run) => (event) => {
    event.preventDefault();
    if (!isRunning.current && !(event instanceof MouseEvent && event.detail > 1)) void runOnce(run);
  };
  return [isBusy, action];
}
