package kafka_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// tierSite is one node, and a client of each protocol.
type tierSite struct {
	console
	t       *testing.T
	dir     string
	cluster *brokertest.Cluster
	archive *cluster.ArchiveOptions // at the next start
	native  *client.Client
	https   *webtest.Client
}

func valueOf[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// withTierSite runs a test in a bubble, on a node with an archive.
func withTierSite(t *testing.T, test func(*testing.T, *tierSite)) {
	synctest.Test(t, func(t *testing.T) {
		_, public, _ := archive.GenerateKey()
		s := &tierSite{t: t, dir: t.TempDir(), archive: &cluster.ArchiveOptions{Keep: time.Hour,
			Bucket:     valueOf(bucket.Open("file://" + t.TempDir())),
			Recipients: valueOf(archive.ParseRecipients([]string{public}))}}

		s.cluster = brokertest.NewCluster(t, brokertest.Options{AllPorts: true, Memory: true, Dir: s.dir,
			Change: func(o *node.Options) { o.Replica.Archive = s.archive }})
		s.start()
		test(t, s)
	})
}

func (s *tierSite) start() {
	s.cluster.Start("n1")
	n := s.cluster.Nodes["n1"]
	s.console = console{k: kafkatest.Dial(s.t, n, "a"), topic: "orders"}
	s.native, s.https = s.cluster.Native("a"), webtest.Dial(s.t, n, "a")
}

func (s *tierSite) stop() {
	s.native.Close(s.t.Context())
	s.cluster.Stop("n1")
}

func (s *tierSite) info() client.TopicInfo {
	return valueOf(s.native.Topics().Get(s.t.Context(), s.topic))
}

// withRules returns the policy of the site with other auto_create rules.
func withRules(rules string) []byte {
	before, _, _ := strings.Cut(brokertest.Policy, "auto_create:")
	return []byte(before + "auto_create: " + rules)
}

func (s *tierSite) applyRules(rules string) error {
	now := valueOf(admin.New(s.native).Policy().Get(s.t.Context()))
	_, err := admin.New(s.native).Policy().Apply(s.t.Context(),
		admin.PolicyChange{Expect: now.Version, Document: withRules(rules)})
	return err
}

func (s *tierSite) says(err error, text string) {
	s.t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		s.t.Errorf("got %v, want %q", err, text)
	}
}

// refused tries to create a tiered topic, and to turn tiering on, in all protocols. Nothing may change.
func (s *tierSite) refused(status int, why string) {
	s.t.Helper()
	ctx, tiered, before := s.t.Context(), client.TopicSpec{Tiered: true}, s.info().TopicSpec
	_, err := s.native.Topics().Create(ctx, "new", tiered)
	s.says(err, why)
	_, err = s.native.Topics().Alter(ctx, s.topic, tiered)
	s.says(err, why)
	s.https.Do("PUT", "/v1/topics/new", `{"tiered":true}`).Want(status, why)
	s.https.Do("PATCH", "/v1/topics/"+s.topic, `{"tiered":true}`).Want(status, why)

	for _, validate := range []bool{true, false} {
		if code := (console{s.k, s.topic, validate}).alter("remote.storage.enable=true"); code != api.InvalidConfig {
			s.t.Errorf("Kafka's alter, validate %v: code %d", validate, code)
		}

		a := kafkatest.Do[*kmsg.CreateTopicsResponse](s.k, &kmsg.CreateTopicsRequest{Version: 7, ValidateOnly: validate,
			Topics: []kmsg.CreateTopicsRequestTopic{{Topic: "beside", NumPartitions: 1, ReplicationFactor: 1},
				{Topic: "new", NumPartitions: 1, ReplicationFactor: 1,
					Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: "remote.storage.enable", Value: new("true")}}}}}).Topics
		if a[0].ErrorCode != 0 || a[1].ErrorCode != api.InvalidConfig || !strings.Contains(*a[1].ErrorMessage, why) {
			s.t.Errorf("Kafka's create, validate %v: codes %d and %d", validate, a[0].ErrorCode, a[1].ErrorCode)
		}
	}

	if _, err := s.native.Topics().Get(ctx, "new"); !errors.Is(err, client.ErrNotFound) || s.info().TopicSpec != before {
		s.t.Errorf("something has changed: %v, %+v", err, s.info().TopicSpec)
	}
}

// Release 0.1.0 accepted Kafka's tiering configs, and stored them as text without any effect.
func TestTieringOverridesTheStoredConfigsOfTheFirstRelease(t *testing.T) {
	suite.Need(t, suite.Check)
	withTierSite(t, func(t *testing.T, s *tierSite) {
		const inert = "local.retention.bytes=7 local.retention.ms=5000 remote.storage.enable=false"
		create := &state.CreateTopic{Name: "orders", Spec: protocol.TopicSpec{Partitions: 1, KafkaConfigs: inert}}
		if _, _, err := s.cluster.Leader().Replica.ProposeAndWait(t.Context(), state.Encode(create)); err != nil {
			t.Fatal(err)
		}

		if code := s.alter("segment.ms=1"); code != 0 || s.info().Tiered {
			t.Errorf("another config: code %d, %+v", code, s.info().TopicSpec)
		}
		valueOf(s.native.Topics().Alter(t.Context(), s.topic, client.TopicSpec{Tiered: true}))
		if got := s.configs(false); got != "remote.storage.enable=true segment.ms=1" {
			t.Errorf("the configs of 0.1.0 contradict the settings: %s", got)
		}
	})
}

func TestTieringNeedsTheArchive(t *testing.T) {
	suite.Need(t, suite.Check)
	const why, rules = "set archive.url on every node", "[{topics: 'old.>', tiered: true, local_age: 1h}, {topics: '>'}]"
	withTierSite(t, func(t *testing.T, s *tierSite) {
		ctx := t.Context()
		s.create(1, -1, "")
		if err := s.applyRules(rules); err != nil {
			t.Fatal(err)
		}
		valueOf(s.native.Publish(ctx, "old.a", client.Record{}))
		s.stop()
		s.archive = nil
		s.start()

		s.refused(400, why)
		tiered := s.native.PublishAsync(ctx, "old.b", client.Record{})
		plain := s.native.PublishAsync(ctx, "b", client.Record{})
		_, err := tiered.Wait(ctx)
		s.says(err, why)
		valueOf(plain.Wait(ctx))
		if _, _, err := s.native.Topics().CreateIfMissing(ctx, "b", client.TopicSpec{Tiered: true}); err != nil {
			t.Errorf("a topic that exists: %v", err)
		}

		// What is tiered already can be changed, and so can its policy.
		const settings = `"tiered":true,"local_age":"1h0m0s"`
		s.https.Do("PATCH", "/v1/topics/old.a", s.https.Do("GET", "/v1/topics/old.a", "").Body).Want(200, settings)
		valueOf(s.native.Topics().Alter(ctx, "old.a", client.TopicSpec{MaxBytes: 1 << 30}))
		for _, validate := range []bool{true, false} {
			if code := (console{s.k, "old.a", validate}).alter("local.retention.ms=5"); code != 0 {
				t.Errorf("Kafka's alter, validate %v: code %d", validate, code)
			}
		}
		s.https.Do("PATCH", "/v1/topics/old.a", `{"tiered":false}`).Want(200, `"tiered":false,"local_age":"0s"`)
		if err := errors.Join(s.applyRules(rules+" # changed"), s.applyRules("[{topics: a}]")); err != nil {
			t.Error(err)
		}
		s.says(s.applyRules(rules), why)

		first := brokertest.NewCluster(t, brokertest.Options{Memory: true, Policy: string(withRules(rules))})
		n, err := first.Open(ctx, first.NodeOptions("n1"))
		s.says(err, "policy.file: auto_create: a tiered topic")
		if err == nil {
			n.Close()
		}
	})
}

func TestWhatCannotBeTiered(t *testing.T) {
	withTierSite(t, func(t *testing.T, s *tierSite) {
		ctx := t.Context()
		s.create(1, -1, "remote.storage.enable=true local.retention.ms=1000")
		valueOf(s.native.Publish(ctx, s.topic, client.Record{Key: []byte("k")}))
		valueOf(s.native.Schedule(ctx, s.topic, client.Record{}, client.Delay(time.Hour)))
		for why, spec := range map[string]client.TopicSpec{"a compacted topic cannot be tiered": {Compact: true},
			"a queue deletes what is acknowledged": {Queue: true}} {
			_, err := s.native.Topics().Alter(ctx, s.topic, spec)
			s.says(err, why)
			spec.Tiered = true
			_, err = s.native.Topics().Create(ctx, "new", spec)
			s.says(err, why)
			s.https.Do("PUT", "/v1/topics/new", string(valueOf(spec.MarshalJSON()))).Want(400, why)
			s.says(s.applyRules(fmt.Sprintf("[{topics: a, tiered: true, compact: %v, queue: %v}]", spec.Compact, spec.Queue)),
				why)
		}
		s.https.Do("PUT", "/v1/topics/new", `{"local_age":"1h"}`).Want(400, "set tiered, or omit it")
		s.https.Do("PATCH", "/v1/topics/$schedule", `{"tiered":true}`).Want(400, "$schedule")

		time.Sleep(time.Minute)
		if code := s.alter("remote.storage.enable=false"); code != 0 || s.info().Tiered || s.info().TieredBytes == 0 {
			t.Fatalf("code %d, %+v", code, s.info())
		}
		s.https.Do("PATCH", "/v1/topics/orders", `{"queue":true}`).Want(400, "has records in the bucket")
		if code := s.alter("cleanup.policy=compact"); code != api.InvalidConfig {
			t.Errorf("compacting records in the bucket: code %d", code)
		}
		valueOf(s.native.Topics().Purge(ctx, s.topic))
		if code := s.alter("cleanup.policy=compact"); code != 0 {
			t.Errorf("after a purge: code %d", code)
		}
	})
}

func TestConfigsOfTiering(t *testing.T) {
	const on = " remote.storage.enable=true"
	withTierSite(t, func(t *testing.T, s *tierSite) {
		for settings, want := range map[string]client.TopicSpec{
			on[1:]:                         {Tiered: true},
			"remote.storage.enable=false":  {},
			"local.retention.ms=5000":      {},
			"local.retention.ms=5000" + on: {Tiered: true, LocalAge: 5 * time.Second},
			"local.retention.ms=0" + on:    {Tiered: true, LocalAge: time.Millisecond},
			"local.retention.ms=-1" + on:   {Tiered: true},

			"local.retention.bytes=-1 local.retention.ms=-2" + on + " retention.ms=1000": {Tiered: true, MaxAge: time.Second},
			"local.retention.bytes=5 remote.log.copy.disable=true":                       {},
		} {
			check := func(how string, code int16) {
				t.Helper()
				spec := s.info().TopicSpec
				spec.KafkaConfigs, want.Partitions = "", 1
				if got := s.configs(false); code != 0 || got != settings || spec != want {
					t.Errorf("%s %q: code %d, described as %q, %+v; want %+v", how, settings, code, got, spec, want)
				}
			}
			check("create", s.create(1, 1, settings))
			if all := s.configs(true); s.alter(all) != 0 || s.configs(false) != all {
				t.Errorf("a console writes back %q: described as %q", all, s.configs(false))
			}
			check("replace", s.replace(settings))
			s.replace("")
			check("alter", s.alter(settings))
			s.remove()
		}

		s.create(1, 1, on)
		for _, settings := range []string{"cleanup.policy=compact", "local.retention.bytes=0", "local.retention.ms=-3",
			"remote.log.copy.disable=true", "remote.log.delete.on.disable=true", "local.retention.ms=-1 retention.ms=5",
			"local.retention.ms=6 retention.ms=5"} {
			got := []int16{console{k: s.k, topic: "new"}.create(1, 1, settings+on), s.alter(settings), s.replace(settings + on)}
			if fmt.Sprint(got) != "[40 40 40]" || s.configs(false) != on[1:] {
				t.Errorf("%s: codes %v, described as %q", settings, got, s.configs(false))
			}
		}
		if code := s.alter("remote.storage.enable=false remote.log.delete.on.disable=true"); code != api.InvalidConfig {
			t.Errorf("Kafka's way to delete the records in the bucket: code %d", code)
		}
	})
}
