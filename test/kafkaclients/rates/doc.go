// Package rates compares franz-go with the native client on three brokers. It has only a benchmark, for Linux:
//
//	go test -C test/kafkaclients ./rates -bench Rates -benchtime 5x
package rates
