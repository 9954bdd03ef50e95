package soak

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/clients"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// newSite prepares the machines and their files. It also returns the history of earlier soaks in its directory, or nil.
func newSite(t *testing.T) (*site, *History) {
	s := &site{t: t, binary: processtest.Build(t), languages: append(clients.Foreign(t), clients.Java(t)),
		https: map[string]*httpsClient{}, hosts: map[string]*processtest.Host{},
		logSinks: map[string]*processtest.LogSink{}}
	s.ctx, s.cancel = context.WithCancel(t.Context())

	s.broker = s.binary
	if *soakFrom != "" {
		s.broker = processtest.BuildCommit(t, *soakFrom)
	}

	dir := s.directory()
	earlier := s.takePast(dir)
	if earlier == nil {
		earlier = &past{Key: newKey()}
		s.initialize(dir)
	}
	s.key = earlier.Key
	s.samples = earlier.Samples

	s.buildNetwork()
	s.mountDisks(dir)
	for _, id := range nodes {
		s.hosts[id] = processtest.NewHost(t)
		s.hosts[id].LimitMemory(t, nodeMemoryBytes)
	}

	s.configure(dir)
	return s, earlier.History
}

// directory returns that of -soak.dir, or a temporary one that remains only after a failure.
func (s *site) directory() string {
	if *soakDir != "" {
		dir, err := filepath.Abs(*soakDir)
		s.must(err)
		return dir
	}

	dir, err := os.MkdirTemp("", "waxwing-soak-")
	s.must(err)

	s.t.Cleanup(func() {
		if s.t.Failed() {
			s.t.Logf("the logs and disk images are in %s", dir)
		} else if err := os.RemoveAll(dir); err != nil {
			s.t.Error(err)
		}
	})
	return dir
}

// initialize creates what all soaks in a directory share. It fails on the remains of one that cannot be continued.
func (s *site) initialize(dir string) {
	_, err := ca.Init(dir+"/pki", identitytest.TrustDomain)
	s.must(err)
	s.must(os.Mkdir(dir+"/logs", 0o700)) // everybody watches the folder with the certificates

	public, err := exec.Command(s.binary, "archive", "keygen", dir+"/archive.key").Output()
	s.must(err)
	s.must(os.WriteFile(dir+"/archive.pub", regexp.MustCompile(`age1\w+`).Find(public), 0o600))
}

// configure writes the configurations and new certificates.
func (s *site) configure(dir string) {
	authority, err := ca.Open(dir + "/pki")
	s.must(err)
	recipient, err := os.ReadFile(dir + "/archive.pub")
	s.must(err)

	s.Cluster = processtest.New(s.t, processtest.Options{Nodes: len(voters), Kafka: true, Address: addressOf,
		Authority: authority, Env: []string{"WAXWING_TLS_RENEWAL=auto"}, Dir: dir, Policy: policy(true),
		Settings: map[string]string{
			"encryption.key_file":            dir + "/data.keys",
			"archive.url":                    "file://" + dir + "/bucket",
			"archive.recipients":             string(recipient),
			"archive.keep":                   archiveKeep.String(),
			"kafka.publisher_header":         "true",
			"kafka.consumer_session_timeout": requestTimeout.String(),
			"storage.segment_bytes":          "1048576",
			"storage.guard_bytes":            "1073741824",
			"storage.retention_interval":     "2s",
			"storage.erase_within":           "1m",
			"storage.stall_reject":           patience.String(),
			"storage.stall_end":              patience.String(),
		}})

	s.Set(s.issuerSettings())
	s.Add(standby, voters...)
	s.standbyConfig, err = os.ReadFile(s.File(standby + ".yaml"))
	s.must(err)
	s.configureStandby(map[string]string{"issuer.nodes": strings.Join(s.servers(voters), ",")})
	logtest.Expect(s.t, "the node's certificate was not renewed") // while no issuing node answers
	s.writeKeys(s.key)
	s.must(s.Authority.ExportFile(s.File("issuer.pem"), s.File("passphrase")))

	for _, id := range nodes {
		addresses := []net.IP{net.ParseIP(clientIP(id)), net.ParseIP(peerIP(id))}
		s.issue(ca.Request{Name: id, Role: identity.RoleBroker, IPs: addresses})
	}

	for _, name := range identities {
		s.issue(ca.Request{Name: name})
		s.https[name] = newHTTPSClient(s, name)
	}
}

const certificateTTL = 2 * time.Minute

// issue writes a short certificate. Its files are links into a folder of its own, because a renewal locks the folder
// while it waits for an answer.
func (s *site) issue(r ca.Request) {
	f, dir := s.FilesOf(r.Name), s.File("certificate-"+r.Name)
	for _, old := range []string{f.Cert, f.Key, dir} {
		s.must(os.RemoveAll(old))
	}

	r.TTL = certificateTTL
	s.must(s.Issue(r))
	s.issued = time.Now()

	s.must(os.Mkdir(dir, 0o700))
	for _, file := range []string{f.Cert, f.Key} {
		target := filepath.Join(dir, filepath.Base(file))
		s.must(os.Rename(file, target))
		s.must(os.Symlink(target, file))
	}
}

func (s *site) issuerSettings() map[string]string {
	return map[string]string{"issuer.file": s.File("issuer.pem"), "issuer.passphrase_file": s.File("passphrase"),
		"issuer.hosts": "10.7.0.0/16"}
}

// configureStandby says how the standby renews its certificate.
func (s *site) configureStandby(settings map[string]string) {
	s.must(os.WriteFile(s.File(standby+".yaml"), slices.Concat(s.standbyConfig, launch.FormatSettings(settings)), 0o600))
}

func newKey() string {
	key := make([]byte, 32)
	_, _ = rand.Read(key)
	return base64.StdEncoding.EncodeToString(key)
}

// writeKeys replaces the key file, which all nodes share.
func (s *site) writeKeys(lines ...string) {
	s.must(ca.WriteFile(s.File("data.keys"), []byte(strings.Join(lines, "\n")+"\n"), 0o600))
}
