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

recognizeAcrossCopies({ QueueError, UnavailableError, ServerError });

/** Makes `instanceof` accept the errors of another copy of this library, such as its CommonJS form or one in a bundle. */
export function recognizeAcrossCopies(classes: Record<string, { prototype: Error }>): void {
  for (const [name, kind] of Object.entries(classes)) {
    const mark = Symbol.for(`weir-queue.${name}`);
    Object.defineProperty(kind.prototype, mark, { value: true });
    Object.defineProperty(kind, Symbol.hasInstance, {
      value(this: unknown, value: unknown): boolean {
        // A program's subclasses inherit this method.
        return this === kind ? mark in Object(value) : Function.prototype[Symbol.hasInstance].call(this, value);
      },
    });
  }
}
