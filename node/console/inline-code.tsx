/** Renders text between backticks as code. */
export function renderInlineCode(message: string) {
  return message.split("`").map((part, i) => (i % 2 === 1 ? <code key={i}>{part}</code> : part));
}
