// Package api is what the handlers of Kafka requests share: the row of the table, the request with its session, error
// codes, and the names of brokers and topics. It does not touch the network.
package api
