import { useState } from "preact/hooks";
import { DEFAULT_CONTENT_TYPE } from "../../common/api/http.ts";
import { decodeBase64, editableText, formatTime, type SiblingJson } from "./values.ts";

interface ValueCardProps {
  readonly sibling: SiblingJson;
  /** Omitted for the only value of a key. */
  readonly title: string | undefined;
  /** The formatted value, from `diffLines`. */
  readonly segments: readonly { readonly text: string; readonly differs: boolean }[];
  readonly details: string;
  /** ISO 8601. */
  readonly written: string;
  readonly fileName: string;
}

/** One value, with its times. Nothing in it is ever interpreted as HTML or SVG. */
export function ValueCard({ sibling, title, segments, details, written, fileName }: ValueCardProps) {
  const { value, expires, renewableUntil } = sibling;
  const isBinary = editableText(sibling) === undefined;
  return (
    <article class="card">
      {title !== undefined && <h3>{title}</h3>}
      {isBinary && <ImagePreview base64={value} />}
      <pre tabIndex={0} class={isBinary ? "hex" : ""}>
        {segments.map(({ text, differs }, line) => (differs ? <mark key={line}>{text}</mark> : text))}
      </pre>
      <p class="note">
        {details}
        <br />
        written {formatTime(written)}
        {expires !== undefined && `, expires ${formatTime(expires)}`}
        {renewableUntil !== undefined && `, renewable until ${formatTime(renewableUntil)}`}
      </p>
      <p class="choice">
        <button type="button" onClick={() => download(value, fileName)}>
          Download{title !== undefined && ` ${title.toLowerCase()}`}
        </button>
      </p>
    </article>
  );
}

/**
 * Shows nothing unless the bytes are a raster image. A browser recognizes all raster formats by their content, but SVG
 * only by its type. The stored type is therefore not used, and no script can run, even if the image is opened in a tab.
 */
function ImagePreview({ base64 }: { readonly base64: string }) {
  const [isImage, setIsImage] = useState(false);
  return (
    <img
      src={`data:image/png;base64,${base64}`}
      alt="The value as an image"
      hidden={!isImage}
      onLoad={() => setIsImage(true)}
      onError={() => setIsImage(false)}
    />
  );
}

/** The URL has the console's origin, so it must have a type that no browser renders. */
function download(base64: string, fileName: string): void {
  const href = URL.createObjectURL(new Blob([decodeBase64(base64)], { type: DEFAULT_CONTENT_TYPE }));
  Object.assign(document.createElement("a"), { href, download: fileName }).click();
  URL.revokeObjectURL(href);
}
