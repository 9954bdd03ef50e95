// Prints the answer to a GET of the URL in the first argument.
import { readFileSync as read } from "node:fs";
import { get } from "node:https";

const options = { ca: read("trusted.crt"), cert: read("me.crt"), key: read("me.key") };
get(process.argv[2], options, (response) => response.pipe(process.stdout));
