package kafka

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// uncopiedBytesMin is the average size of a partition's records from which they are sent without a copy. Each piece of
// a frame begins a TLS record, which costs more than copying a small piece.
const uncopiedBytesMin = 32 << 10

// largeRecords returns the fields of an answer that have records, in their order. It returns nil if the answer should
// be copied into one buffer instead.
func largeRecords(answer kmsg.Response) (fields []*[]byte) {
	fetched, ok := answer.(*kmsg.FetchResponse)
	if !ok {
		return nil
	}

	size := 0
	for _, t := range fetched.Topics {
		for i := range t.Partitions {
			field := &t.Partitions[i].RecordBatches
			if len(*field) > 0 {
				fields = append(fields, field)
				size += len(*field)
			}
		}
	}

	// All records of an answer are in one pooled buffer, which the first field begins.
	if size == 0 || size/len(fields) < uncopiedBytesMin || wastesBuffer(size, cap(*fields[0])) {
		return nil
	}
	return fields
}

// encodeAround returns the frame of an answer in pieces, among which are the records of the fields, without a copy.
// addedBytes is the size of the other pieces. It overwrites the fields.
func encodeAround(correlation uint32, answer kmsg.Response, fields []*[]byte) (pieces [][]byte, addedBytes int) {
	// kmsg can only encode a whole answer. So it gets a placeholder for the records, which shows where they belong. The
	// placeholder is random, because the answer repeats names that the client has chosen.
	placeholder := []byte(rand.Text())
	records := make([][]byte, len(fields))
	for i, field := range fields {
		records[i] = *field
		*field = placeholder
	}

	rest := appendAnswer(nil, correlation, answer)
	separator := appendLength(nil, answer, len(placeholder))
	separator = append(separator, placeholder...)

	recordBytes := 0
	for _, r := range records {
		before, after, _ := bytes.Cut(rest, separator)
		rest = after

		// The true length overwrites the start of the separator, which is longer than any length.
		before = appendLength(before, answer, len(r))
		pieces = append(pieces, before, r)
		addedBytes += len(before)
		recordBytes += len(r)
	}

	pieces = append(pieces, rest)
	addedBytes += len(rest)
	binary.BigEndian.PutUint32(pieces[0], uint32(addedBytes+recordBytes-4))
	return pieces, addedBytes
}

// appendLength appends the length of a field of bytes, as the version of the answer encodes it.
func appendLength(dst []byte, answer kmsg.Response, length int) []byte {
	if answer.IsFlexible() {
		return binary.AppendUvarint(dst, uint64(length)+1) // Zero stands for null.
	}
	return binary.BigEndian.AppendUint32(dst, uint32(length))
}
