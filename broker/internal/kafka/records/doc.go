// Package records serves Kafka's Produce, InitProducerId, Fetch and ListOffsets. It only translates: rights, limits and
// outcomes are those of kafkasession.Produce and kafkasession.Fetch, and package recordbatch converts the records.
package records
