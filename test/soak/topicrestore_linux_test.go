package soak

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// The groups of a removedTopic have settled the offsets below settledEnd, and have not seen the rest.
const (
	settledEnd = 20
	removedEnd = 30
)

// restoreTopic removes a new topic and restores it from the archive. It must return as it was, with its groups.
func restoreTopic(n *nemesis) {
	specs := []client.TopicSpec{{}, {Compact: true}, {Queue: true}, {Tiered: true, LocalAge: localAge}}
	spec := specs[n.random.IntN(len(specs))]
	age := n.upTo(4 * localAge) // A tiered topic may have moved its records by then.

	// Faults can last longer than the archive keeps a removed topic. Then it begins again with another one.
	n.await("remove and restore a topic", func(context.Context) error {
		name := fmt.Sprint("removed.", serial.Add(1))
		r := &removedTopic{load: n.load, name: name, group: name + ".native", kafkaGroup: name + ".kafka"}
		r.fill(spec)
		tick.Pause(n.ctx, age)

		err := r.removeAndRestore()
		r.remove(r.name, r.admin.Topics().Delete)
		r.remove(r.group, r.admin.Groups().Delete)
		r.remove(r.kafkaGroup, r.admin.Groups().Delete)

		return err
	})
}

// removedTopic is a topic with one partition, a native group and a Kafka group.
type removedTopic struct {
	*load
	name, group, kafkaGroup string
}

func (r *removedTopic) fill(spec client.TopicSpec) {
	r.createTopic(r.name, spec)
	r.createGroup(r.group, client.GroupSpec{Topics: []string{r.name}, AckWait: ackWait})

	r.publishUpTo(settledEnd)
	r.consumeUpTo(settledEnd)
	r.await("commit in "+r.kafkaGroup, r.commit)
	r.publishUpTo(removedEnd)
}

// removeAndRestore returns an error if the topic has not returned within archiveKeep. It ends the run if the topic
// returns changed.
func (r *removedTopic) removeAndRestore() (err error) {
	before := r.describe()
	expires := time.Now().Add(archiveKeep)
	r.remove(r.name, r.admin.Topics().Delete)

	r.await("restore "+r.name, func(context.Context) error {
		err = r.waxwing("topic", "restore", r.name, "file://"+r.File("bucket"), "--decrypt-key", "archive.key", "-y")
		if err == nil || time.Now().After(expires) {
			return nil
		}

		r.logf("%v", err)
		return err
	})
	if err != nil {
		return errors.Join(err, r.waxwing("topic", "restore", r.name, "--abort", "-y"))
	}

	after := r.describe()
	if !slices.Equal(after, before) {
		r.must(fmt.Errorf("%s has returned as\n%q\nbut it was\n%q", r.name, after, before))
	}

	r.publishUpTo(removedEnd + 1)
	handled := r.consumeUpTo(removedEnd + 1)
	for offset := range int64(removedEnd + 1) {
		if want := offset >= settledEnd; handled[offset] != want {
			r.must(fmt.Errorf("%s got offset %d after the restore: %t, want %t", r.group, offset, handled[offset], want))
		}
	}

	r.logf("  %s has returned", r.name)
	return nil
}

// publishUpTo fills the topic up to the offset end. Each record has its own key, so that compaction removes none.
func (r *removedTopic) publishUpTo(end int64) {
	r.await("publish to "+r.name, func(ctx context.Context) error {
		info, err := r.admin.Topics().Get(ctx, r.name)
		if err != nil {
			return err
		}

		for at := info.Offsets[0].Next; at < end && err == nil; at++ {
			record := client.Record{Key: fmt.Append(nil, at), Body: []byte(unique("body")), EventTime: time.Now(),
				Headers: client.Headers{{Name: "trace", Value: []byte(unique("header"))}}}
			_, err = r.admin.Publish(ctx, r.name, record, client.ExpectOffset(at))
		}

		return err
	})
}

// consumeUpTo works until the ack floor of the native group is at end, and returns the offsets that it got. It parks
// the first record, and acknowledges all others.
func (r *removedTopic) consumeUpTo(end int64) map[int64]bool {
	var member *client.Consumer
	r.await("join "+r.group, func(ctx context.Context) (err error) {
		member, err = r.admin.OpenConsumer(ctx, r.group, client.ConsumeOptions{Window: removedEnd})
		return err
	})

	handled := map[int64]bool{}
	r.await("consume "+r.name, func(ctx context.Context) error {
		deliveries, err := member.Fetch(ctx, removedEnd, time.Second)
		for _, d := range deliveries {
			handled[d.Offset] = true
			if d.Offset == 0 {
				err = d.Term(ctx, "poison")
			} else {
				d.Ack()
			}
		}
		if err != nil {
			return err
		}

		info, err := r.admin.Groups().Get(ctx, r.group)
		if err == nil && info.Positions[0].AckFloor < end {
			err = fmt.Errorf("%+v", info.Positions)
		}
		return err
	})

	_ = member.Close() // The ack floor shows that all settlements are stored.
	return handled
}

func (r *removedTopic) commit(ctx context.Context) error {
	partitions := []kmsg.OffsetCommitRequestTopicPartition{{Offset: settledEnd, LeaderEpoch: -1}}
	request := &kmsg.OffsetCommitRequest{Group: r.kafkaGroup, Generation: -1,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: r.name, Partitions: partitions}}}

	answer, err := request.RequestWith(ctx, r.kafka)
	if err != nil {
		return err
	}

	return kerr.ErrorForCode(answer.Topics[0].Partitions[0].ErrorCode)
}

// describe returns what must survive a removal: the settings, the attachments, the positions and the records.
func (r *removedTopic) describe() (lines []string) {
	r.await("describe "+r.name, func(ctx context.Context) error {
		info, err := r.admin.Topics().Get(ctx, r.name)
		if err != nil {
			return err
		}

		for i := range info.Attached {
			info.Attached[i].By = "" // A restore attaches groups by the right of the importer.
		}
		lines = []string{fmt.Sprintf("%+v %+v, end %d", info.TopicSpec, info.Attached, info.Offsets[0].Next)}

		for _, name := range []string{r.group, r.kafkaGroup} {
			group, err := r.admin.Groups().Get(ctx, name)
			if err != nil {
				return err
			}
			for _, p := range group.Positions {
				lines = append(lines, fmt.Sprintf("%s at %d, %d parked, %d lost", name, p.AckFloor, p.Parked, p.Lost))
			}
		}

		sub, err := r.admin.Subscribe(ctx, client.SubscribeOptions{Topics: []string{r.name}, From: client.Earliest()})
		if err != nil {
			return err
		}
		defer sub.Close()

		for next := int64(0); next < info.Offsets[0].Next; {
			m, err := sub.Next(ctx)
			if err != nil {
				return err
			}
			next = m.Offset + 1

			// A queue may delete the acknowledged records at any time.
			acknowledged := m.Offset > 0 && m.Offset < settledEnd
			if !info.Queue || !acknowledged {
				lines = append(lines, fmt.Sprintf("%d at %v: %s", m.Offset, m.Time, m.Record))
			}
		}

		return nil
	})

	return lines
}
