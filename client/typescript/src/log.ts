/** `console`, pino and winston all fit. */
export interface Logger {
  info(message: string): void;
  warn(message: string): void;
  /** Without it, errors go to `warn`. */
  error?(message: string): void;
}

export function logError(log: Logger, message: string): void {
  if (log.error) log.error(message);
  else log.warn(message);
}

/** Escapes control characters and indents further lines, so that a job's text cannot pose as another message. */
function print(level: string, message: string): void {
  const escape = (char: string): string =>
    char === "\n" ? "\n  " : `\\x${char.charCodeAt(0).toString(16).padStart(2, "0")}`;
  console.error("%s %s %s", new Date().toISOString(), level, message.replace(/\p{Cc}/gu, escape));
}

export const stderr: Logger = {
  info: (message) => print("INFO", message),
  warn: (message) => print("WARNING", message),
  error: (message) => print("ERROR", message),
};
