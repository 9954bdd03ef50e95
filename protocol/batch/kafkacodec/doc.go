// Package kafkacodec decompresses the records of a Kafka batch and reads their fields. It is safe on any bytes, and
// allocates no more than its caller allows. Package batch gives the fields their meaning.
//
// This package is not part of the stable API, and may change in any release.
package kafkacodec
