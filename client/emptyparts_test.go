package client_test

import (
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
)

// A broker sends parts without batches for records that it leaves out. They use no credit, so they must not fill the
// memory of a program that does not read. Batches and gaps between them stay.
func TestEmptyPartsDoNotPileUp(t *testing.T) {
	part := protocol.DeliverPart{Topic: "t", Incarnation: 1}
	feed := client.NewFeed(&protocol.Deliver{Parts: []protocol.DeliverPart{part}})
	var ends []int64
	for part.Next = 1; part.Next <= 1000; part.Next++ {
		part.Batches, part.Records = nil, 0
		switch part.Next {
		case 500:
			part.Batches, part.Records = []byte("a batch"), 1
		case 700:
			feed.Gap(part.Topic, part.Next)
		}

		var err error
		if ends, err = feed.Queue(part); err != nil {
			t.Fatal(err)
		}
	}

	if want := []int64{499, 500, 699, 700, 1000}; !slices.Equal(ends, want) {
		t.Errorf("%d deliveries are queued, the last ones up to %v; want %v", len(ends), ends[max(len(ends)-5, 0):], want)
	}
}
