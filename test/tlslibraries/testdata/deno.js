// Prints the answer to a GET of the URL in the first argument. Deno uses rustls.
const read = Deno.readTextFileSync;
const client = Deno.createHttpClient({ caCerts: [read("trusted.crt")], cert: read("me.crt"), key: read("me.key") });
const response = await fetch(Deno.args[0], { client });
console.log(await response.text());
