package deletedtopic

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const (
	orders    = "orders"  // the topic that is removed
	bodyBytes = 64 << 10  // of the records that publish writes
	diskBytes = 256 << 20 // the smallest disk that a node supports
)

// site is a cluster with an archive. The identity "shop" publishes, and "admin" does everything else.
type site struct {
	*processtest.Cluster
	t           *testing.T
	admin, shop *client.Client
	archive     map[string]string // the settings that turn the archive on
}

// newSite writes the files of a cluster, and starts no node.
func newSite(t *testing.T, nodes int) *site {
	suite.Need(t, suite.Full)
	cluster := processtest.New(t, processtest.Options{Nodes: nodes, Kafka: true, Binary: processtest.Build(t),
		Env: []string{"WAXWING_TIMEOUT=2m"}, Settings: map[string]string{
			"storage.segment_bytes":      "4MiB",
			"storage.retention_interval": "1s",
			"storage.stall_reject":       "5m",
			"storage.stall_end":          "5m",
		}})
	s := &site{Cluster: cluster, t: t}

	key, err := age.GenerateHybridIdentity()
	must(t, err)
	must(t, os.WriteFile(s.File("archive.key"), []byte(key.String()), 0o600))
	must(t, os.Mkdir(s.File("scratch"), 0o700))

	s.archive = map[string]string{
		"archive.url":          "file://" + s.File("bucket"),
		"archive.recipients":   key.Recipient().String(),
		"archive.upload_every": "100ms",
	}
	s.Set(s.archive)

	return s
}

// start starts the nodes, and creates the topics orders and other.
func (s *site) start(spec client.TopicSpec) {
	s.Start(s.IDs...)
	s.admin = s.Dial(s.t, s.ClientOptions("admin", 0))
	s.shop = s.Dial(s.t, s.ClientOptions("shop", 0))

	_, err := s.admin.Topics().Create(s.t.Context(), orders, spec)
	must(s.t, err)
	_, err = s.admin.Topics().Create(s.t.Context(), "other", client.TopicSpec{})
	must(s.t, err)
}

func (s *site) dialKafka(name string) *kafkatest.Client {
	conn, err := tls.Dial("tcp", s.Address(s.Leader()).Kafka, s.TLS(name))
	must(s.t, err)
	s.t.Cleanup(func() { conn.Close() })

	return kafkatest.New(s.t, conn)
}

// publish writes records with new keys to orders. Their bodies cannot be compressed.
func (s *site) publish(count int) {
	body := make([]byte, bodyBytes)
	set := s.shop.NewPublishSet()
	for i := range count {
		rand.Read(body)
		set.Add(s.t.Context(), orders, client.Record{Key: []byte(rand.Text()), Body: body,
			Headers: client.Headers{{Name: "number", Value: fmt.Append(nil, i)}}, EventTime: time.Unix(int64(i+1), 0)})
	}

	must(s.t, set.Wait(s.t.Context()))
}

// position names a record of a topic.
type position struct {
	partition uint32
	offset    int64
}

// read describes each record of a topic, with all that a restore must keep.
func (s *site) read(name string) map[position]string {
	records := map[position]string{}
	all := client.SubscribeOptions{Topics: []string{name}, From: client.Earliest(), StopAtEnd: true}
	err := s.admin.SubscribeFunc(s.t.Context(), all, func(m *client.Message) error {
		publisher := m.Publisher
		if m.Origin != nil {
			publisher = m.Origin.Publisher
		}

		records[position{m.Partition, m.Offset}] = fmt.Sprintf("key %q, headers %q, body %x, tombstone %t, %v, %v, by %s",
			m.Key, m.Headers, sha256.Sum256(m.Body), m.Body == nil, m.Time, m.EventTime, publisher)
		return nil
	})
	must(s.t, err)

	return records
}

func (s *site) checkRecords(want map[position]string) {
	s.t.Helper()
	got := s.read(orders)
	checkEqual(s.t, "the number of records", len(got), len(want))

	for at := range want {
		checkEqual(s.t, fmt.Sprintf("the record at %+v", at), got[at], want[at])
	}
}

// spawnRestore starts the restore of orders, which connects only to these addresses.
func (s *site) spawnRestore(addresses ...string) *launch.Process {
	return s.spawnRestoreOf(orders, strings.Join(addresses, ","))
}

func (s *site) spawnRestoreOf(name, servers string, flags ...string) *launch.Process {
	files := s.ClientFiles("admin")
	args := []string{"topic", "restore", name, s.archive["archive.url"],
		"--decrypt-key", s.File("archive.key"), "--scratch", s.File("scratch"), "--yes",
		"--server", servers, "--discovery", "off",
		"--cert", files.Cert, "--key", files.Key, "--ca", files.CA}

	return s.SpawnWith("restore", launch.Options{Args: append(args, flags...)})
}

// imports returns the unfinished imports.
func (s *site) imports() []protocol.ImportStatus {
	status, err := clientadmin.New(s.admin).Cluster().Status(s.t.Context())
	must(s.t, err)

	return status.Imports
}

// checkInvisible checks that clients see no part of the removed topic, under any name.
func (s *site) checkInvisible() {
	s.t.Helper()
	_, err := s.admin.Topics().Get(s.t.Context(), orders)
	if !errors.Is(err, client.ErrNotFound) {
		s.t.Fatalf("looking up the removed topic gives %v, want ErrNotFound", err)
	}

	for info, err := range s.admin.Topics().List(s.t.Context(), ">") {
		must(s.t, err)
		checkEqual(s.t, "a listed topic", info.Name, "other")
	}
}

func (s *site) checkNoLeftovers() {
	s.t.Helper()
	checkEqual(s.t, "the number of imports", len(s.imports()), 0)

	files, err := os.ReadDir(s.File("scratch"))
	must(s.t, err)
	checkEqual(s.t, "the number of scratch files", len(files), 0)
}

// awaitArchived waits until the archive can restore all that was acknowledged so far.
func (s *site) awaitArchived() {
	status, err := clientadmin.New(s.admin).Cluster().Status(s.t.Context())
	must(s.t, err)

	var applied uint64
	for _, member := range status.Members {
		applied = max(applied, member.Applied)
	}

	s.await("the archive", func() bool {
		status, err := clientadmin.New(s.admin).Cluster().Status(s.t.Context())
		return err == nil && status.Archive() != nil && status.Archive().Restorable >= applied
	})
}

func (s *site) await(what string, condition func() bool) {
	s.t.Helper()
	poll.Until(s.t, what, 20*time.Millisecond, poll.Timeout, poll.True(condition))
}

func checkEqual[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%s:\n got %+v\nwant %+v", what, got, want)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
