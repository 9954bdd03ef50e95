package client_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/client"
)

// TestPreviewWorksWithAnOldBroker relies on the fake broker, which rejects TOPIC_PREVIEW as 0.1.0 does.
func TestPreviewWorksWithAnOldBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		topics := newFixture(t).dial().Topics()
		info, err := topics.Create(t.Context(), "old", client.TopicSpec{})
		if err != nil {
			t.Fatal(err)
		}

		loss, err := topics.PreviewDelete(t.Context(), "old")
		if err != nil || loss.Incarnation != info.Incarnation || !strings.Contains(loss.Lines[1], "too old") {
			t.Errorf("got %+v, %v; want incarnation %d and a warning", loss, err, info.Incarnation)
		}
	})
}
