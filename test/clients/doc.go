// Package clients tests the Go, Python, TypeScript and Java libraries with one suite, against three nodes that are real
// processes. `make clients` runs it, and test/soak and `make life` use the same programs.
//
// Each language has a small program that only calls its library: test/clients/golang, client/python/tests/program.py,
// client/typescript/test/program.mjs and Program.java in the tests of client/java/client. It reads one Command from
// each line of its input, and writes lines of Result. Even what a handler does is decided here, so a new test needs no
// new code in any of the programs. Python's runs twice: with the client for asyncio, and with the blocking one.
//
// A program finds brokers and certificate in the variables of the command line, and otherwise has its library's
// defaults. Its last argument, which is optional, is the timeout of calls in milliseconds. At the end of its input it
// closes the client, and must then exit by itself.
//
// This package is not part of the stable API, and may change in any release.
package clients
