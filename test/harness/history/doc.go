// Package history records the operations of clients and their results, and checks them against the guarantees of a log.
//
// A Recorder notes each operation with the times of call and return. CheckLog compares these with the final log and
// finds lost, duplicated, reordered and unexpected records, and wrong publishers. CheckLinearizable checks the history
// of each partition with porcupine.
//
// A GroupRecorder notes the deliveries and settlements of a consumer group. CheckGroup finds records that were skipped
// or never settled, and settlements that counted while another member held the record.
//
// CheckPipeline takes the transactions of a consume-transform-produce program, what readers got and which offsets its
// group had. It finds aborted reads, lost writes, torn transactions and duplicates.
//
// An operation ends as OK, REJECTED (it will never appear) or UNKNOWN (it appears once or never). The final log shows
// which unknown operations happened.
//
// The package is for tests and imports nothing of the project. A Recorder is safe for concurrent use.
//
// This package is not part of the stable API, and may change in any release.
package history
