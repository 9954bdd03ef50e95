// Package rates compares franz-go with the native client on three brokers, the cost of a Fetch in two builds, and the
// reads of clusters of several sizes. It has only benchmarks, for Linux:
//
//	go test -C test/kafkaclients ./rates -bench Rates -benchtime 5x
//	go test -C test/kafkaclients ./rates -bench Fetch -benchtime 7x -other /path/to/waxwing
//	go test -C test/kafkaclients ./rates -bench SpreadReads -benchtime 3x
//
// This package is not part of the stable API, and may change in any release.
package rates
