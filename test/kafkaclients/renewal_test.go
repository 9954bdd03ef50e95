package clients

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/apachekafka"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// TestJavaReloadsItsFiles tests the jar of contrib/kafka-java.
func TestJavaReloadsItsFiles(t *testing.T) {
	suite.Need(t, suite.Full)
	project := copyOf(t, "../../contrib/kafka-java")
	l := java(t, filepath.Join(project, "target", "waxwing-kafka.jar"))
	l.need(t, "renewal")
	mustRun(t, "mvn", "--batch-mode", "--quiet", "--file", project, "package")
	m := &matrix{cluster: processtest.Start(t, processtest.Options{Nodes: 1, Kafka: true, Binary: processtest.Build(t)})}
	m.native = m.cluster.Dial(t, m.cluster.ClientOptions(nativeName, 0))
	m.run(t, l, row{"expiry", outlivesCertificate}, row{"broken-files", passesBrokenFiles}, row{"roots", reloadsRoots},
		row{"host-name", verifiesHostName}, row{"wrong-key", refusesWrongKey})
}

// reloading returns the job of a consumer that has the class. If key is empty, it is in the certificate's file.
func reloading(f launch.Files) driver.Job {
	job := driver.Job{Action: driver.Consume, Java: map[string]string{
		"ssl.engine.factory.class": "io.github.waxwingmq.kafka.ReloadingSslEngineFactory",
		"ssl.keystore.location":    f.Cert, "ssl.truststore.location": f.CA}}
	if f.Key != "" {
		job.Java["ssl.key.location"] = f.Key
	}
	return job
}

// issue writes a new key and certificate for the cell, also as a single file, and returns the path of that.
func (c *cell) issue(lifetime time.Duration) string {
	c.must(c.cluster.Issue(ca.Request{Name: c.topic, TTL: lifetime}))
	keystore, err := apachekafka.Keystore(c.cluster.FilesOf(c.topic))
	c.must(err)
	return keystore
}

// awaitNewRecord requires that a consumer reads a new record, and has reported no error.
func (c *cell) awaitNewRecord(p *process) (offset int64) {
	c.Helper()
	offset = c.publish(c.topic, 0, plain(0))
	c.await(p, "it read a new record", func() bool { return p.hasRead(0, offset) || p.count(driver.Failed) > 0 })
	if failed := p.all(driver.Failed); len(failed) > 0 {
		c.Fatal(failed[0].Error)
	}
	return offset
}

// outlivesCertificate runs a consumer with the class and one without it on the same file.
func outlivesCertificate(c *cell) {
	c.create(c.topic, 1)
	c.publish(c.topic, 0, plain(0))
	var with, without *process
	failed := func() bool { return with.count(driver.Failed)+without.count(driver.Failed) > 0 }
	for lifetime := 10 * time.Second; ; lifetime *= 2 { // until the machine is fast enough for it
		expiry, keystore := time.Now().Add(lifetime), c.issue(lifetime)
		with = c.start("with", reloading(launch.Files{Cert: keystore, CA: c.cluster.File(ca.RootsFile)}), plain(0))
		without = c.start("without", driver.Job{Action: driver.Consume,
			Java: map[string]string{"ssl.keystore.location": keystore}}, plain(0))
		c.await(with, "both read", func() bool { return with.hasRead(0, 0) && without.hasRead(0, 0) || failed() })
		c.issue(time.Hour)
		if time.Until(expiry) > time.Second { // certificates have whole seconds
			break
		}

		with.kill()
		without.kill()
	}

	c.await(without, "its certificate was refused", failed)
	if offset := c.awaitNewRecord(with); without.hasRead(0, offset) {
		c.Error("the consumer without the class has outlived its certificate, too")
	}
}

// passesBrokenFiles makes a consumer connect again while its files are as a careless renewal leaves them for a moment.
func passesBrokenFiles(c *cell) {
	c.create(c.topic, 1)
	f, other := c.cluster.ClientFiles(c.topic), c.cluster.ClientFiles("other")
	p := c.start("consumer", reloading(f), plain(0))
	c.awaitNewRecord(p)
	for _, step := range []struct {
		file    string
		broken  []byte // nil = the file is missing
		warning string
	}{
		{f.Key, c.readFile(other.Key), "the key does not belong to the certificate"},
		{f.Cert, c.readFile(f.Cert)[:len(c.readFile(f.Cert))-100], f.Cert + " does not end with a complete PEM block"},
		{f.Key, nil, "NoSuchFileException: " + f.Key},
	} {
		good := c.readFile(step.file)
		c.must(os.Remove(step.file))
		if step.broken != nil {
			c.must(os.WriteFile(step.file, step.broken, 0o600))
		}

		c.cluster.Kill("n1")
		c.cluster.Start("n1")
		c.awaitNewRecord(p)
		c.await(p, "it warned: "+step.warning, func() bool { return p.hasLogged(step.warning) })
		c.must(os.WriteFile(step.file, good, 0o600))
	}
}

func reloadsRoots(c *cell) {
	c.create(c.topic, 1)
	c.publish(c.topic, 0, plain(0))
	f, strangers := c.cluster.ClientFiles(c.topic), identitytest.New(c).Authority.RootsPEM()
	roots := c.readFile(f.CA)
	f.CA = filepath.Join(c.TempDir(), "roots.crt")
	c.must(os.WriteFile(f.CA, strangers, 0o600))
	p := c.start("consumer", reloading(f), plain(0))
	c.await(p, "it refused the broker", func() bool { return p.hasReported(regexp.MustCompile("PKIX")) })
	c.must(os.WriteFile(f.CA, slices.Concat(strangers, roots), 0o600))
	c.await(p, "it read the record", func() bool { return p.hasRead(0, 0) })
}

func verifiesHostName(c *cell) {
	c.create(c.topic, 1)
	c.publish(c.topic, 0, plain(0))
	hosts, job := filepath.Join(c.TempDir(), "hosts"), reloading(c.cluster.ClientFiles(c.topic))
	host, port, err := net.SplitHostPort(c.cluster.KafkaAddresses()[0])
	c.must(errors.Join(err, os.WriteFile(hosts, []byte(host+" other.example\n"), 0o600)))
	c.library.command = slices.Insert(slices.Clone(c.library.command), 1, "-Djdk.net.hosts.file="+hosts)
	job.Java["bootstrap.servers"] = "other.example:" + port
	c.awaitError(c.start("consumer", job, plain(0)), regexp.MustCompile("No subject alternative DNS name matching other"))
}

// refusesWrongKey starts a consumer that has no previous files to keep.
func refusesWrongKey(c *cell) {
	f := c.cluster.ClientFiles(c.topic)
	f.Key = c.cluster.ClientFiles("other").Key
	c.awaitError(c.start("consumer", reloading(f), plain(0)), regexp.MustCompile(`other\.key.*does not belong`))
}

func (c *cell) readFile(path string) []byte {
	data, err := os.ReadFile(path)
	c.must(err)
	return data
}

func (p *process) hasLogged(text string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.log, func(line string) bool { return strings.Contains(line, text) })
}
