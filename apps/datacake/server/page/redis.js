// Runs Redis commands through POST /redis/{database}.
import { request } from "./api.js";
import { toJson } from "./bytes.js";

function throwErrors(reply) {
  if (Array.isArray(reply)) reply.forEach(throwErrors);
  else if (reply?.error !== undefined) throw new Error(reply.error);
}

// Each command is an array of strings, numbers and bytes. Resolves to the replies, or throws the first error reply.
export async function runCommands(database, ...commands) {
  const body = JSON.stringify({ commands: commands.map(words => words.map(toJson)) });
  const { replies } = (await request("POST", `redis/${database}`, { body })).json();
  throwErrors(replies);
  return replies;
}
