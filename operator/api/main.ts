/**
 * `npm run crds`: writes the CRD's text to every place that keeps it. Run it after a change of the schemas.
 */
import { writeCrds } from "./crds.ts";

writeCrds(new URL("../../", import.meta.url));
