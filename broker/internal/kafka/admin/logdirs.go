package admin

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// describeLogDirs lists the sizes of the partitions that the caller may use. Only observers get the size of the disk.
func describeLogDirs(_ context.Context, r *api.Request, q *kmsg.DescribeLogDirsRequest,
	a *kmsg.DescribeLogDirsResponse) {
	c := r.Caller()
	l := &lookup{caller: c}
	if r.ReserveEntries(l.entries()) != nil {
		return
	}

	dir := kmsg.NewDescribeLogDirsResponseDir()
	dir.Dir = "/waxwing" // Clients are not told the real path.
	if total, free, ok := c.DiskBytes(); ok {
		dir.TotalBytes = total
		dir.UsableBytes = free
	}

	wanted := wantedPartitions(q)
	for t := range c.Topics {
		sizes := kmsg.DescribeLogDirsResponseDirTopic{Topic: string(t.Name)}
		for i := range t.Partitions {
			if q.Topics == nil || wanted[partition{sizes.Topic, int32(i)}] {
				sizes.Partitions = append(sizes.Partitions, kmsg.DescribeLogDirsResponseDirTopicPartition{
					Partition: int32(i), Size: c.PartitionBytes(t, i)})
			}
		}

		if sizes.Partitions != nil {
			dir.Topics = append(dir.Topics, sizes)
		}
	}

	a.Dirs = append(a.Dirs, dir)
}

type partition struct {
	topic  string
	number int32
}

func wantedPartitions(q *kmsg.DescribeLogDirsRequest) map[partition]bool {
	wanted := map[partition]bool{}
	for _, t := range q.Topics {
		if len(t.Topic) > topic.MaxBytes {
			continue
		}
		for _, n := range t.Partitions {
			wanted[partition{t.Topic, n}] = true
		}
	}
	return wanted
}
