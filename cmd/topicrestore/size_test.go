package topicrestore

import (
	"testing"

	"github.com/waxwing-mq/waxwing/protocol"
)

func TestPartitionKeepsItsRoom(t *testing.T) {
	const limit = 1 << 20

	for _, c := range []struct {
		size partitionSize
		want uint64
	}{
		{partitionSize{before: 10 << 10, after: 14 << 10}, limit},
		{partitionSize{before: 700 << 10, after: 1000 << 10}, 1344 << 10},
		{partitionSize{before: 1200 << 10, after: 1210 << 10}, 1216 << 10},
	} {
		var r restore
		r.spec.MaxBytes = limit

		r.fitMaxBytes([]partitionSize{{}, c.size}, &protocol.ImportPlanned{})
		if r.spec.MaxBytes != c.want {
			t.Errorf("%+v: got max_bytes %d, want %d", c.size, r.spec.MaxBytes, c.want)
		}
	}
}
