// Package guard turns the panic of a decoder into an error, so that bytes from a client cannot end the process.
//
// Only code that changes no shared state may run under a guard. Whatever it was writing to must be thrown away after a
// panic. A guard covers one goroutine, so a decoder must be configured to start none.
//
// In a test binary, a panic that Inject has not caused still ends the process. Otherwise a test or a fuzzer would take
// it for an ordinary refusal. docs/internals/resources.md has the reasons.
package guard
