package integration

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/archivetest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// The first offset of the imported records needs several empty batches before it.
const (
	importLow         = 1 << 33
	importEnd         = importLow + 20
	importRecordBytes = 1000
	importBytes       = (importEnd - importLow) * importRecordBytes
)

// fillImport begins the import of a tiered topic, and appends all its records. They are a week old, and have this time
// to live. It returns the hidden topic.
func fillImport(s archivetest.TieredSite, name topic.Name, ttl time.Duration) *topicstate.Topic {
	id := s.Propose(state.Encode(&state.BeginImport{Name: name, Spec: archivetest.MoveSoon, By: "admin",
		Ranges: []topic.OffsetRange{{From: importLow, End: importEnd}}})).Incarnation

	meta := batch.Meta{Count: 1, TimeMs: time.Now().AddDate(0, 0, -7).UnixMilli(), MinTTLMs: uint64(ttl.Milliseconds())}
	if ttl > 0 {
		meta.Flags = batch.HasTTL
	}

	var batches []byte
	for meta.BaseOffset = importLow; meta.BaseOffset < importEnd; meta.BaseOffset++ {
		record := batch.Record{Body: archivetest.BodyAt(string(name), meta.BaseOffset, importRecordBytes), TTL: ttl}
		batches = batch.Append(batches, &meta, batch.AppendRecord(nil, &record))
	}

	s.Propose(state.Encode(&state.AppendImport{ID: id, Batches: batches, By: "admin"}))
	return s.View().TopicByIncarnation(id)
}

func awaitImportMoved(s archivetest.TieredSite, hidden *topicstate.Topic) {
	s.Until("the imported records to move", func() bool { return s.View().Local(hidden.Partitions[0]) == importEnd })
}

func TestImportedRecordsMoveBeforeTheEnd(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.TieredSite{Site: archivetest.StartSite(t, 0)}
		s.Bucket.SetFault(archivetest.Down)
		hidden := fillImport(s, "back", 0)

		s.Rotate()
		s.Restart()
		if got := s.TierStatus().LocalBytes; got < importBytes {
			t.Errorf("the records count as %d bytes on the disk, want at least %d", got, importBytes)
		}

		s.Bucket.SetFault(nil)
		awaitImportMoved(s, hidden)
		time.Sleep(archivetest.SweptWithin)

		s.Propose(state.Encode(&state.EndImport{ID: hidden.Incarnation, Spec: archivetest.MoveSoon, By: "admin"}))
		s.Write("back", 1, importRecordBytes)
		s.WantRecords("back", importLow, importEnd+1)

		// Retention goes by the former append times, so only the new record stays.
		s.Alter("back", protocol.TopicSpec{MaxAge: time.Hour})
		s.Until("the old records to go", func() bool { return s.Partition("back").Low == importEnd })
		s.WantRecords("back", importEnd, importEnd+1)
	})
}

func TestUnfinishedImportKeepsExpiredRecordsUntilItIsDropped(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.TieredSite{Site: archivetest.StartSite(t, 0)}
		hidden := fillImport(s, "back", time.Second)
		awaitImportMoved(s, hidden)

		// A group that gets its position at the end may still retry them.
		if got := s.TierStatus().Bytes; got < importBytes {
			t.Errorf("the bucket has %d bytes of the expired records, want at least %d", got, importBytes)
		}

		s.AwaitArchived()
		restored := s.Restore(false)
		restored.Create("back", protocol.TopicSpec{})
		restored.Stop("n1")

		objects := s.Needed(s.View())
		s.Propose(state.Encode(&state.AbortImport{ID: hidden.Incarnation, Name: "back", By: "admin"}))
		s.Until("the objects to go", func() bool { return len(s.Missing(objects)) == len(objects) })
	})
}
