// Package records serves Kafka's Produce, Fetch, ListOffsets and OffsetForLeaderEpoch. It only translates: rights,
// limits and outcomes are those of kafkasession.Produce and kafkasession.Fetch, and package recordbatch converts the
// records.
package records
