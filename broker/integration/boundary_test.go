package integration

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// boundary is a limit that one request can reach. The values are the defaults in docs/internals/limits.md.
type boundary struct {
	name    string
	limit   int
	request func(size int) protocol.Message
	within  protocol.Code // the answer up to the limit; 0 is success
	above   protocol.Code
}

// recordOfSize returns an encoded record of exactly that size, which must be above 64 KiB.
func recordOfSize(size int) []byte {
	overhead := len(batch.AppendRecord(nil, &batch.Record{Body: make([]byte, size)})) - size

	return batch.AppendRecord(nil, &batch.Record{Body: make([]byte, size-overhead)})
}

func boundaries() []boundary {
	const mib = 1 << 20

	// Each publish has a producer of its own, so that a refusal leaves no gap in a sequence.
	var producer [16]byte
	newProducer := func() [16]byte {
		producer[0]++
		return producer
	}
	publish := func(count int, records []byte) protocol.Message {
		return &protocol.Publish{Producer: newProducer(),
			Batches: []protocol.PublishBatch{{Topic: "t", Count: uint32(count), Records: records}}}
	}
	atomic := func(records ...[]byte) protocol.Message {
		m := &protocol.Publish{Producer: newProducer(), Atomic: true}
		for i, record := range records {
			m.Batches = append(m.Batches, protocol.PublishBatch{Topic: "t", Partition: uint32(i), Count: 1, Records: record})
		}
		return m
	}

	return []boundary{
		{"bytes of a record", 8 * mib, func(size int) protocol.Message {
			return publish(1, recordOfSize(size))
		}, 0, protocol.CodeTooLarge},
		{"bytes of a batch", 8 * mib, func(size int) protocol.Message {
			return publish(2, slices.Concat(recordOfSize(mib), recordOfSize(size-mib)))
		}, 0, protocol.CodeTooLarge},
		{"headers of a record", 8 * mib / 64, func(size int) protocol.Message {
			return publish(1, batch.AppendRecord(nil, &batch.Record{Headers: make(batch.Headers, size)}))
		}, 0, protocol.CodeTooLarge},
		{"records of a batch", 65_535, func(size int) protocol.Message {
			return publish(size, bytes.Repeat(recordOf(""), size))
		}, 0, protocol.CodeTooLarge},
		{"bytes of an atomic publish", 8 * mib, func(size int) protocol.Message {
			return atomic(recordOfSize(mib), recordOfSize(size-mib))
		}, 0, protocol.CodeTooLarge},
		{"partitions of an atomic publish", 128, func(size int) protocol.Message {
			return atomic(slices.Repeat([][]byte{recordOf("")}, size)...)
		}, 0, protocol.CodeTooLarge},
		{"bytes of a delayed record", 8 * mib, func(size int) protocol.Message {
			return &protocol.Schedule{Topic: "t", Producer: newProducer(), DelayMs: 1, Records: recordOfSize(size)}
		}, 0, protocol.CodeTooLarge},
		{"seconds of a delay", 366 * 24 * 3600, func(size int) protocol.Message {
			return &protocol.Schedule{Topic: "t", Producer: newProducer(), DelayMs: 1000 * uint64(size), Records: recordOf("")}
		}, 0, protocol.CodeInvalid},
		{"bytes of a request", 8 * mib, func(size int) protocol.Message {
			return &protocol.Request{Topic: "r", TimeoutMs: 1000, Record: recordOfSize(size)}
		}, protocol.CodeNoResponders, protocol.CodeTooLarge},
		{"milliseconds of a request", 300_000, func(size int) protocol.Message {
			return &protocol.Request{Topic: "r", TimeoutMs: uint32(size), Record: recordOf("")}
		}, protocol.CodeNoResponders, protocol.CodeInvalid},
		{"open requests of a responder", 10_000, func(size int) protocol.Message {
			return &protocol.Respond{Sub: 1, Pattern: "other", Window: uint32(size)}
		}, 0, protocol.CodeInvalid},
		{"patterns of a subscription", 64, func(size int) protocol.Message {
			return &protocol.Subscribe{Sub: 1, Patterns: slices.Repeat([]string{"none.>"}, size)}
		}, 0, protocol.CodeInvalid},
		{"partitions of a topic", 4096, func(size int) protocol.Message {
			return &protocol.TopicCreate{Name: fmt.Sprint("wide", size), Spec: protocol.TopicSpec{Partitions: uint32(size)}}
		}, 0, protocol.CodeLimit},
		{"bytes of a policy", 256 << 10, func(size int) protocol.Message {
			document := brokertest.Policy + strings.Repeat("#", size-len(brokertest.Policy))
			version := size - 256<<10 + 2 // the first of the three requests meets version 1
			return &protocol.PolicyApply{Expect: uint64(version), Document: []byte(document)}
		}, 0, protocol.CodePolicyInvalid},
	}
}

// TestRequestsBelowAtAndAboveTheirLimits sends them through a follower, so that what one node accepts must also pass
// its link, the leader and every state machine. Limits on a number of things have tests that add them one by one.
func TestRequestsBelowAtAndAboveTheirLimits(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		cluster := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true})
		follower := cluster.Followers()[0]
		follower.Dial(t, "admin").Request(&protocol.TopicCreate{Name: "t", Spec: protocol.TopicSpec{Partitions: 129}})

		for _, b := range boundaries() {
			for i, want := range []protocol.Code{b.within, b.within, b.above} {
				size := b.limit - 1 + i

				// The longest identity makes each command as large as it can be.
				answer := follower.Dial(t, longestClient()).Request(b.request(size))
				if brokertest.Code(answer) != want {
					t.Errorf("%d %s: got %+v, want code %v", size, b.name, answer, want)
				}
			}
		}
	})
}
