package archiver_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/internal/archive"
)

func (s *site) forge(names ...string) {
	for _, name := range names {
		s.check(s.bucket.Bucket.Put(s.t.Context(), name, strings.NewReader("")))
	}
	s.forged = append(s.forged, names...)
}

func TestForgedNamesReplaceNoUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		uploaded, cluster := s.status().Uploaded, s.Leader().Replica.View().ClusterID()
		s.bucket.set(down)
		last := s.publish(5)
		ms := s.Leader().Replica.View().TimeMs()
		s.forge(archive.Log{First: uploaded + 1, Last: last, TimeMs: ms}.Name(cluster))
		s.restart()
		s.bucket.set(nil)
		s.awaitComplete()

		s.bucket.set(down)
		last = s.publish(5)
		s.forge(archive.Base{Index: last, From: last, TimeMs: ms}.Name(cluster))
		s.restart()
		s.bucket.set(nil)
		if status := s.awaitComplete(); !status.GapFrom.IsZero() {
			t.Errorf("there is a gap: %+v", status)
		}
		s.verify(last - 1)
	})
}

func TestAForgedNameKeepsNothingFromBeingDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSite(t, 0)
		s.forge(archive.Base{Index: 1, From: 1, TimeMs: 1 << 45}.Name(s.Leader().Replica.View().ClusterID()))
		s.publish(1)
		time.Sleep(3 * keep / 2)
		s.awaitComplete()
		s.wantOnlyOneBase()
	})
}
