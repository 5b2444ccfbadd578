/** A request to Weir failed. Bad arguments throw a TypeError or a RangeError instead. */
export class QueueError extends Error {
  override name = "QueueError";
}

/** No node completed the request in time. A write may or may not have been applied. */
export class UnavailableError extends QueueError {
  override name = "UnavailableError";
}

/** The server refused the request. */
export class ServerError extends QueueError {
  override name = "ServerError";
  /** The cause, such as `OOM` or `NOPERM`. */
  readonly code: string = this.message.replace(/^EXECABORT [^:]*: (?=OOM)/, "").split(" ")[0] ?? "";
}
