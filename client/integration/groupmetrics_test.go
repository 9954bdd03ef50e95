package integration

import (
	"fmt"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
)

// TestGroupMetrics: a group has figures under its name, and beyond 100 groups the others share a label.
func TestGroupMetrics(t *testing.T) {
	node, c := groupFixture(t, 5, client.GroupSpec{Backoff: atOnce})
	k := openConsumer(t, c, 2)
	next(t, k).Nack()
	for range 2 {
		if d := next(t, k); d.AckSync(t.Context()) != nil {
			t.Fatal("not acknowledged")
		}
	}

	for i := range 110 {
		if _, err := c.Groups().Create(t.Context(), fmt.Sprint("g", i), client.GroupSpec{Topics: []string{"orders"}},
			client.Earliest()); err != nil {
			t.Fatal(err)
		}
	}

	families, err := node.Registry.Gather()
	if err != nil {
		t.Fatal(err)
	}

	want := map[string]float64{"waxwing_group_pending_records billing": 3,
		"waxwing_group_redeliveries_total billing": 1, "waxwing_group_dead_records_total billing": 0,
		"waxwing_group_pending_records g109": 5, "waxwing_group_pending_records (others)": 0}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if len(m.GetLabel()) != 1 || m.GetLabel()[0].GetName() != "group" {
				continue
			}

			name := f.GetName() + " " + m.GetLabel()[0].GetValue()
			if v, ok := want[name]; ok && v != m.GetGauge().GetValue()+m.GetCounter().GetValue() {
				t.Errorf("%s: %v, want %v", name, m, v)
			}

			delete(want, name)
			if h := m.GetHistogram(); name == "waxwing_group_settle_seconds billing" && h.GetSampleCount() < 3 {
				t.Errorf("%s: %v", name, m)
			}
		}
		if f.GetName() == "waxwing_group_pending_records" && len(f.GetMetric()) != 112 {
			t.Errorf("%d groups have series, want 112", len(f.GetMetric()))
		}
	}

	if len(want) > 0 {
		t.Errorf("missing: %v", want)
	}
}

// TestLagAgeOfManyPartitions: a scrape reads only some partitions, but a few scrapes find the oldest record.
func TestLagAgeOfManyPartitions(t *testing.T) {
	const partitions = 1000
	node, c := groupFixture(t, 1, client.GroupSpec{})
	ctx := t.Context()
	if _, err := c.Topics().Create(ctx, "wide", client.TopicSpec{Partitions: partitions}); err != nil {
		t.Fatal(err)
	}

	set := c.NewPublishSet()
	for i := range 5 * partitions {
		set.Add(ctx, "wide", client.Record{Key: fmt.Append(nil, i), Body: []byte("x")})
	}

	if err := set.Wait(ctx); err != nil {
		t.Fatal(err)
	}

	for name, topics := range map[string][]string{"both": {"orders", "wide"}, "newer": {"wide"}} {
		if _, err := c.Groups().Create(ctx, name, client.GroupSpec{Topics: topics}, client.Earliest()); err != nil {
			t.Fatal(err)
		}
	}

	ages := map[string]float64{}
	for range partitions/256 + 1 {
		families, err := node.Registry.Gather()
		if err != nil {
			t.Fatal(err)
		}

		for _, f := range families {
			for _, m := range f.GetMetric() {
				if f.GetName() == "waxwing_group_lag_seconds" {
					ages[m.GetLabel()[0].GetValue()] = m.GetGauge().GetValue()
				}
			}
		}
	}

	if ages["billing"] == 0 || ages["both"] != ages["billing"] || ages["newer"] > ages["both"] {
		t.Errorf("the ages are %v; billing and both wait for the same, oldest record", ages)
	}
}
