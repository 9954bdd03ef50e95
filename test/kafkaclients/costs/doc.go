// Package costs measures what each feature costs through the CLI, HTTPS, Kafka and the three libraries: at a usual
// size, at ten times that, and beside 10,000 unrelated topics and groups. It has only a benchmark, for Linux:
//
//	go test -C test/kafkaclients ./costs -bench Features -benchtime 3x -timeout 0
//
// The names are Features/FEATURE/INTERFACE/SIZE. For each item, it reports the CPU time of one node and of the client,
// the traffic and the stored bytes. The libraries run in the programs of test/clients, whose JSON counts as the
// client's time. The traffic is that of the whole loopback interface, so use a network namespace on a busy machine.
//
// This package is not part of the stable API, and may change in any release.
package costs
