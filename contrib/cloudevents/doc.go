// Package waxwingcloudevents is a protocol binding for the Go SDK of CloudEvents (https://cloudevents.io).
//
// Records look as in the CloudEvents binding for Kafka. In binary mode, the default, the body is the data, the header
// content-type is its type, and any other attribute is a header ce_NAME. In structured mode the body is the whole
// event. In both modes the extension partitionkey is also the key of the record, and the attribute time its event time.
//
// [Protocol] connects a client of the SDK to a topic and a consumer group. Delivery is at least once. [NewRecord] and
// [NewMessage] only convert, for use with any call of package client.
package waxwingcloudevents
