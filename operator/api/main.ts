/** Entry point of `npm run crds`, which regenerates the CRD manifests. Run it after changing a schema. */
import { writeCrds } from "./crds.ts";

writeCrds(new URL("../../", import.meta.url));
