// Global names for the type check of node/console/ui. It lives here because ops/console-vendor copies the console's libraries
// from these packages. Preact and uPlot declare their own globals.

import "preact";
import "uplot";
import type { Dispatch, MutableRef, StateUpdater } from "preact/hooks";

declare global {
  var htm: typeof import("htm").default;
  var preactHooks: typeof import("preact/hooks");

  /** The result of `useState`. */
  type State<T> = [T, Dispatch<StateUpdater<T>>];
  /** The result of `useRef`. */
  type Ref<T> = MutableRef<T>;
  /** JSON from the server, whose fields are not checked. */
  type Reply = any;
}
