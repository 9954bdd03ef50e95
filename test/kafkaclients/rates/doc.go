// Package rates compares franz-go with the native client on three brokers. It has only a benchmark, for Linux:
//
//	go test -C test/kafkaclients ./rates -bench Rates -benchtime 5x
//
// This package is not part of the promised API, and may change in any release.
package rates
