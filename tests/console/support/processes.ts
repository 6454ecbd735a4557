import { type ChildProcessWithoutNullStreams, execFile, spawn } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";

const children: ChildProcessWithoutNullStreams[] = [];

/** Starts a process that lasts until `stopAll`. The caller must read or resume its output. */
export function start(command: string, args: string[]): ChildProcessWithoutNullStreams {
  const child = spawn(command, args);
  // A child that has died fails the step that needs it, not the write.
  child.stdin.on("error", () => {});
  children.push(child);
  return child;
}

export function stopAll(): void {
  for (const child of children.splice(0)) child.kill("SIGKILL");
}

export function run(command: string, args: string[], input: string | Buffer = ""): Promise<string> {
  return new Promise((resolve, reject) => {
    const child = execFile(command, args, { timeout: 60_000 }, (error, stdout) =>
      error ? reject(error) : resolve(stdout),
    );
    child.stdin?.on("error", () => {}).end(input);
  });
}

/** Repeats a check until it stops throwing. */
export async function eventually<T>(check: () => Promise<T>): Promise<T> {
  const deadline = Date.now() + 30_000;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
      await sleep(100);
    }
  }
}
