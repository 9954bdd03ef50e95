// Package pairs tests the features of topics and groups in pairs. It has only tests.
//
// A feature is some settings, and some variants of a job. A trial publishes every combination of the variants of two
// features between plain jobs with the same key, on three nodes in virtual time. It then stops the leader, runs the
// workers, and compares what they got with the documented behavior.
//
// To add a feature, add a row to the table in features_test.go, and its rule to check_test.go.
//
// This package is not part of the stable API, and may change in any release.
package pairs
