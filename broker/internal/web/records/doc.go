// Package records publishes and reads records over HTTPS: POST and GET /v1/topics/{topic}/records.
//
// A publish becomes one PLAIN_PUBLISH for each chunk of records (publish.go, chunk.go). The records come from the body
// and the request headers (single.go), from a CloudEvent (cloudevent.go) or from lines of JSON (lines.go).
//
// A read is a subscription (read.go). Its positions become the token that continues it (cursor.go), and its records are
// written as lines or as an event stream (output.go).
//
// The package keeps nothing between requests. Rights, limits and idempotency keys are enforced below it.
package records
