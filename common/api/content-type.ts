/** A value's content type decides whether it is read as JSON, text or bytes. The clients and all tools share these rules. */

export const JSON_TYPE = "application/json";
export const TEXT_TYPE = "text/plain; charset=utf-8";

export function isJsonType(contentType: string): boolean {
  return /^[^;]*[/+]json\s*(?:;|$)/i.test(contentType);
}

/** Whether the content type is one for text in UTF-8. */
export function isTextType(contentType: string): boolean {
  return /^text\//i.test(contentType) && !hasOtherCharset(contentType);
}

/** Whether the content type names a charset other than UTF-8. */
export function hasOtherCharset(contentType: string): boolean {
  return /charset=(?!"?utf-?8)/i.test(contentType);
}

/**
 * The content type of what a person has entered: JSON if it is valid JSON, and otherwise text. A 64-bit ID or a hash
 * such as 12e4567 is text too, because it would not survive as a number.
 */
export function inferContentType(text: string): string {
  const isId = /^\s*-?(?:\d{16,}|\d+e\d+)\s*$/i.test(text) && String(Number(text)) !== text.trim();
  return isJson(text) && !isId ? JSON_TYPE : TEXT_TYPE;
}

export function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
