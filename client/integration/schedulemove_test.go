package integration

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestPatientRecord: the leader moves a long-waiting record forward, so that those delivered since do not stay on the
// disk. It is delivered as it was published.
func TestPatientRecord(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		n, c := memoryNode(t)
		patient, err := c.Schedule(t.Context(), "later", client.Record{Key: []byte("k"), Body: body(0)},
			client.Delay(time.Minute))
		if err != nil {
			t.Fatal(err)
		}

		for range 1_100 {
			if _, err := c.Schedule(t.Context(), "soon", client.Record{Body: body(1)}, client.Delay(0)); err != nil {
				t.Fatal(err)
			}
		}

		time.Sleep(2 * time.Second)
		view := n.Replica.View()
		if home, _ := view.Partition(view.SchedulePartition()); home.Low < 1_000 || view.ScheduleCount() != 1 {
			t.Errorf("%d wait, and %d to %d are kept", view.ScheduleCount(), home.Low, home.Next)
		}

		time.Sleep(time.Minute)
		sub := subscribe(t, c, client.SubscribeOptions{Topics: []string{"later"}, From: client.Earliest(),
			StopAtEnd: true})
		m, err := sub.Next(t.Context())
		if err != nil || string(m.Key) != "k" || string(m.Body) != string(body(0)) || m.Origin == nil ||
			m.Origin.Offset != int64(patient.ID) {
			t.Errorf("%+v, %v", m, err)
		}
	})
}
