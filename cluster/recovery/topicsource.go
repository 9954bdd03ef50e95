package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// Errors of opening a TopicSource.
var (
	ErrNoTopic     = errors.New("there was no such topic")
	ErrNeedsBucket = errors.New("its old records are not in the snapshot, but in the bucket of archive.url")
)

// IsDamage reports whether an error is about data that is missing, damaged or forged, so that trying again does not
// help. A bucket that does not answer is no damage.
func IsDamage(err error) bool {
	kinds := []error{archive.ErrCorrupt, archive.ErrUntrusted, archive.ErrHistories, archive.ErrNotRestorable,
		bucket.ErrNotFound, snapshot.ErrCorrupt, snapshot.ErrNotSnapshot, storage.ErrCorrupt, batch.ErrCorrupt,
		batch.ErrShort}

	return slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

// TopicSource is a topic at one moment of an archive, or in a snapshot. It has the state in memory, and streams the
// records from where they are. It never writes to the bucket, and needs no Close.
type TopicSource struct {
	View       *state.View
	Topic      *topicstate.Topic
	Partitions []topicstate.Partition // in the order of their numbers

	Index uint64         // the last entry; before a removal, View has only a part of it
	Chain timeline.Chain // the chain after that whole entry

	OpenTransactions int // how many had records in the topic, which Read leaves out

	// Scratch is the folder for the temporary file of Read; "" is the system's. It needs room for the topic's part of one
	// segment of an archive, or of a whole snapshot.
	Scratch string

	open      map[openWriter]topic.Offset // where each open transaction begins
	merges    *topicMerges
	bucket    bucket.Bucket
	readLocal func(context.Context, *topicReader) error // reads the records that are not in the tier
}

// openWriter identifies the batches of an open transaction in a partition. It includes the publisher, because a native
// client can choose any producer ID.
type openWriter struct {
	partition topic.PartitionID
	producer  [16]byte
	publisher string
}

// OpenTopicSnapshot verifies a whole snapshot, and returns a topic in it. open returns the decrypted snapshot from its
// beginning; it is called now, and again by each Read. b may be nil unless the topic has tiered records. Errors wrap
// ErrNoTopic or ErrNeedsBucket, or are those of VerifySnapshot.
func OpenTopicSnapshot(ctx context.Context, open func() (io.Reader, error), name topic.Name,
	b bucket.Bucket) (*TopicSource, error) {
	in, err := open()
	if err != nil {
		return nil, err
	}

	report, err := VerifySnapshot(ctx, in)
	if err != nil {
		return nil, err
	}

	view := report.view
	source := &TopicSource{View: view, Index: view.Applied(), Chain: view.Chain(), merges: newTopicMerges(name, view),
		bucket: b}
	source.readLocal = func(_ context.Context, out *topicReader) error {
		in, err := open()
		if err != nil {
			return err
		}
		return out.addSnapshot(in, report.Digest)
	}

	if err := source.findTopic(name); err != nil {
		return nil, err
	}
	return source, nil
}

// findTopic fills in what View says about a topic.
func (s *TopicSource) findTopic(name topic.Name) error {
	t, exists := s.View.Topic(name)
	if !exists {
		return fmt.Errorf("topic %s at entry %d: %w", name, s.Index, ErrNoTopic)
	}

	s.Topic = t
	for _, id := range t.Partitions {
		p, _ := s.View.Partition(id)
		if p.Tier != nil && s.bucket == nil {
			return fmt.Errorf("topic %s: %w", name, ErrNeedsBucket)
		}
		s.Partitions = append(s.Partitions, p)
	}

	s.open = map[openWriter]topic.Offset{}
	for _, transaction := range s.View.OpenTransactions("") {
		before := len(s.open)
		producer := txnstate.KafkaProducer(transaction.Producer, true)

		for first := range transaction.Partitions() {
			p, _ := s.View.Partition(first.Partition)
			if p.Incarnation == t.Incarnation && first.Offset != txnstate.NoRecords {
				s.open[openWriter{p.ID, producer, transaction.Owner.Principal}] = first.Offset
			}
		}

		if len(s.open) > before {
			s.OpenTransactions++
		}
	}

	return nil
}

// isCommitted reports whether a batch belongs to neither an open nor an aborted transaction.
func (s *TopicSource) isCommitted(b *batch.Meta) bool {
	first, open := s.open[openWriter{b.Partition, b.Producer, b.Publisher}]
	if open && b.BaseOffset >= first {
		return false
	}
	return !s.View.Aborted(b)
}

// Read passes the topic's batches to visit, with the number of their partition. Partitions are interleaved. The batches
// of partition i cover, in order, all offsets from max(from[i], Low) to Next-1. from may be nil.
//
// Records that compaction had removed, that were given up, or whose transaction had not committed, are listed in
// Meta.Removed. The time of a batch without records may be earlier than that of the batch before it. Each batch is
// verified before visit gets it, and is valid only during the call.
//
// A record that cannot be read is an error, never a gap: see IsDamage and ErrScratch. An error of visit is returned as
// it is. Read can be called again.
func (s *TopicSource) Read(ctx context.Context, from []topic.Offset,
	visit func(partition uint32, b *batch.Batch) error) error {
	spool, err := openSpool(s.Scratch)
	if err != nil {
		return err
	}
	defer spool.close()

	var visitErr error
	out := newTopicReader(ctx, s, spool, from, func(partition uint32, b *batch.Batch) error {
		visitErr = visit(partition, b)
		return visitErr
	})

	err = out.run()
	if visitErr != nil {
		return visitErr
	}
	return err
}
