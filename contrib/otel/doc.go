// Package waxwingotel traces publishing and processing with OpenTelemetry (https://opentelemetry.io).
//
// The trace context travels in the headers of a record. Spans follow the semantic conventions for messaging, version
// 1.43: a producer span "send TOPIC", and a consumer span "process TOPIC" that links to it. The send span is also the
// parent of the process span, unless the consumer works inside a span of its own.
//
// Spans contain no keys, headers or bodies. The package records no metrics.
package waxwingotel
