/** Keeps the keyboard's place on the page. */

/**
 * A `ref` for an element with `tabIndex={-1}` that shows the result of an action. It leaves the focus with a user who
 * has meanwhile begun to type in another form.
 */
export function takeFocus(element: HTMLElement | null): void {
  const isTyping = document.activeElement?.matches("input:not(.key-view *)") === true;
  if (!isTyping) element?.focus();
}

/**
 * A browser drops the focus when its element is removed or disabled, as many buttons are by their own action. From now
 * on, the closest ancestor that remains gets it, so that Tab continues from there.
 */
export function keepFocusWithin(root: HTMLElement): void {
  let focusPath: readonly HTMLElement[] = [];
  root.addEventListener("focusin", (event) => {
    focusPath = event.composedPath().filter((target) => target instanceof HTMLElement);
  });
  const isUsable = (element: HTMLElement): boolean =>
    element.checkVisibility() && !element.matches(":disabled");
  new MutationObserver(() => {
    const [focused] = focusPath;
    if (focused === undefined || isUsable(focused)) return;
    const heir = focusPath.find((each) => isUsable(each))!;
    const target = heir instanceof HTMLDetailsElement ? heir.querySelector("summary")! : heir;
    if (target.tabIndex < 0) target.tabIndex = -1;
    target.focus({ preventScroll: true });
  }).observe(root, { subtree: true, childList: true, attributeFilter: ["disabled", "open"] });
}

/** The `onKeyDown` of a list that is a single stop for Tab. The arrow keys, Home and End move among its buttons. */
export function moveAmongButtons(event: KeyboardEvent): void {
  const buttons = [...(event.currentTarget as HTMLElement).querySelectorAll("button")];
  const at = buttons.indexOf(event.target as HTMLButtonElement);
  const index = { ArrowUp: at - 1, ArrowDown: at + 1, Home: 0, End: buttons.length - 1 }[event.key];
  if (index === undefined) return;
  event.preventDefault();
  buttons[index]?.focus();
}
