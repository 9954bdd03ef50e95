// Package waxwinggocloud is a driver for package pubsub of the Go Cloud Development Kit (https://gocloud.dev).
//
// A topic is a topic, a subscription is a member of an existing consumer group, and metadata are headers. Delivery is
// at least once: a message that is not settled within the group's acknowledgement time is delivered again. Topics and
// subscriptions use a client that the program owns. Shut them down before closing the client.
//
// # As
//
//   - Topic, Subscription: *client.Client
//   - Message: *client.Delivery, which has the verified publisher and can extend its lease
//   - Message.BeforeSend: *client.Record
//   - Message.AfterSend: client.Ack
//   - Error: the error types of package client
package waxwinggocloud
