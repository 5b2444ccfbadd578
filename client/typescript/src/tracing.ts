/** Carries trace context from a producer to the handler, if OpenTelemetry is installed. */

import { createRequire } from "node:module";
import type * as OpenTelemetry from "@opentelemetry/api";

/** The application's copy comes first, because a newer one would ignore its configuration. */
function load(): typeof OpenTelemetry | undefined {
  for (const from of [`${process.cwd()}/`, import.meta.url]) {
    try {
      return createRequire(from)("@opentelemetry/api") as typeof OpenTelemetry;
    } catch {
      continue;
    }
  }
  return undefined;
}

const api = load();

/** Returns the fields to store with a new job, such as `traceparent`. */
export function currentContext(): string[] {
  const fields: Record<string, string> = {};
  api?.propagation.inject(api.context.active(), fields);
  return Object.entries(fields).flat();
}

export function inHandlerSpan(queue: string, id: string, fields: object, handler: () => unknown): unknown {
  if (!api) return handler();
  const attributes = { "messaging.system": "weir", "messaging.destination.name": queue, "messaging.message.id": id };
  const options = { kind: api.SpanKind.CONSUMER, attributes };
  const parent = api.propagation.extract(api.ROOT_CONTEXT, fields);
  return api.trace.getTracer("weir-queue").startActiveSpan(`process ${queue}`, options, parent, async (span) => {
    try {
      await handler();
    } catch (error) {
      if (error instanceof Error) span.recordException(error);
      span.setStatus({ code: api.SpanStatusCode.ERROR });
      throw error;
    } finally {
      span.end();
    }
  });
}
