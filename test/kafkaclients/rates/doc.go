// Package rates compares franz-go with the native client on three brokers, and the cost of a Fetch in two builds. It
// has only benchmarks, for Linux:
//
//	go test -C test/kafkaclients ./rates -bench Rates -benchtime 5x
//	go test -C test/kafkaclients ./rates -bench Fetch -benchtime 7x -other /path/to/waxwing
//
// This package is not part of the promised API, and may change in any release.
package rates
