package soak

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/clients"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/powercut"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

const (
	elder   = "n1" // it is never restarted, because that would hide its leaks
	standby = "n4"

	attemptTimeout = time.Minute      // after it, a request is made again
	patience       = 10 * time.Minute // what has not happened by then is stuck
	archiveKeep    = time.Minute      // how far back the archive can restore
)

var (
	voters = []string{elder, "n2", "n3"}
	nodes  = []string{elder, "n2", "n3", standby}
)

// site is the brokers and their operator.
type site struct {
	*processtest.Cluster
	t      *testing.T
	ctx    context.Context // ends at the first failure that the run cannot go on after
	cancel context.CancelFunc
	binary string
	links  *processtest.Links
	https  map[string]*httpsClient // by identity
	key    string                  // the current line of the key file

	hosts    map[string]*processtest.Host    // by node
	logSinks map[string]*processtest.LogSink // by node; only the goroutine that starts nodes uses it
	disks    map[string]*powercut.Disk       // by node; nil if this machine cannot mount them

	languages     []clients.Language
	standbyConfig []byte    // without the settings for its renewal
	issued        time.Time // when issue last ran
	stopping      sync.Map  // has the processes that may end

	protocolChanges atomic.Uint64 // Each step makes the pipeline change its group.protocol.
}

// newSite writes all files.
func newSite(t *testing.T) *site {
	s := &site{t: t, binary: processtest.Build(t), https: map[string]*httpsClient{}, key: newKey(),
		languages: append(clients.Foreign(t), clients.Java(t))}
	s.ctx, s.cancel = context.WithCancel(t.Context())
	dir, err := os.MkdirTemp("", "waxwing-soak-")
	s.must(err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the logs and data folders are in %s", dir)
		} else if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})

	s.mountDisks(dir)
	s.logSinks = map[string]*processtest.LogSink{}
	s.hosts = map[string]*processtest.Host{}
	for _, id := range nodes {
		s.hosts[id] = processtest.NewHost(t)
	}

	s.must(os.Mkdir(dir+"/logs", 0o700)) // everybody watches the folder with the certificates
	public, err := exec.Command(s.binary, "archive", "keygen", dir+"/archive.key").Output()
	s.must(err)
	s.Cluster = processtest.New(t, processtest.Options{Nodes: len(voters), HTTPS: true, Kafka: true, Binary: s.binary,
		Env: []string{"WAXWING_TLS_RENEWAL=auto"}, Dir: dir, Policy: policy(true), Settings: map[string]string{
			"encryption.key_file":            dir + "/data.keys",
			"archive.url":                    "file://" + dir + "/bucket",
			"archive.recipients":             regexp.MustCompile(`age1\w+`).FindString(string(public)),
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
	logtest.Expect(t, "the node's certificate was not renewed") // while no issuing node answers
	s.links = processtest.NewLinks(t, s.Cluster, nodes...)
	s.writeKeys(s.key)
	s.must(s.Authority.ExportFile(s.File("issuer.pem"), s.File("passphrase")))
	for _, id := range nodes {
		s.issue(ca.Request{Name: id, Role: identity.RoleBroker, DNS: []string{"localhost"}, IPs: []net.IP{{127, 0, 0, 1}}})
	}

	for _, name := range identities {
		s.issue(ca.Request{Name: name})
		s.https[name] = newHTTPSClient(s, name)
	}
	return s
}

const certificateTTL = 2 * time.Minute

// issue writes a short certificate. Its files are links into a folder of its own, because a renewal locks the folder
// while it waits for an answer.
func (s *site) issue(r ca.Request) {
	r.TTL = certificateTTL
	s.must(s.Issue(r))
	s.issued = time.Now()
	f, dir := s.FilesOf(r.Name), s.File("certificate-"+r.Name)
	s.must(os.Mkdir(dir, 0o700))
	for _, file := range []string{f.Cert, f.Key} {
		target := filepath.Join(dir, filepath.Base(file))
		s.must(os.Rename(file, target))
		s.must(os.Symlink(target, file))
	}
}

func (s *site) issuerSettings() map[string]string {
	return map[string]string{"issuer.file": s.File("issuer.pem"), "issuer.passphrase_file": s.File("passphrase")}
}

// configureStandby says how the standby renews its certificate.
func (s *site) configureStandby(settings map[string]string) {
	s.must(os.WriteFile(s.File(standby+".yaml"), slices.Concat(s.standbyConfig, launch.FormatSettings(settings)), 0o600))
}

// servers returns the client addresses of nodes.
func (s *site) servers(ids []string) (addresses []string) {
	for _, id := range ids {
		addresses = append(addresses, s.Address(id).Client)
	}
	return addresses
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

// logf logs with the time of day, which the logs of the nodes have too.
func (s *site) logf(format string, args ...any) {
	s.t.Helper()
	s.t.Logf("%s %s", time.Now().Format("15:04:05.0"), fmt.Sprintf(format, args...))
}

// must ends the run and the calling goroutine after an error.
func (s *site) must(err error) {
	s.t.Helper()
	if err == nil {
		return
	}
	if s.ctx.Err() == nil {
		s.t.Error(err)
	}
	s.cancel()
	runtime.Goexit()
}

// await repeats an attempt until it succeeds.
func (s *site) await(what string, attempt func(context.Context) error) {
	s.t.Helper()
	for began, said := time.Now(), time.Now(); ; {
		ctx, cancel := context.WithTimeout(s.ctx, attemptTimeout)
		err := attempt(ctx)
		cancel()
		if err == nil {
			return
		}
		if time.Since(began) > patience || !tick.Pause(s.ctx, 300*time.Millisecond) {
			s.must(fmt.Errorf("stuck: %s: %w", what, err))
		}
		if time.Since(said) > attemptTimeout/2 {
			s.logf("still waiting: %s: %v", what, err)
			said = time.Now()
		}
	}
}

// withSmallCaches starts the node whose memory is measured. At its default size the tier's cache fills for hours, which
// looks like a leak. The garbage collector gets no limit, because that would hide growth of the resident memory.
var withSmallCaches = []string{"env", "WAXWING_NODE_MEMORY_BYTES=536870912", "GOMEMLIMIT=off"}

// spawn starts nodes. The run fails if one of them ends by itself.
func (s *site) spawn(ids ...string) {
	for _, id := range ids {
		log, err := os.OpenFile(s.File("logs/"+id), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
		s.must(err)
		s.logSinks[id] = &processtest.LogSink{Next: log}
		s.Log = s.logSinks[id]

		under := s.hosts[id].Under()
		if s.disks != nil {
			under = slices.Concat(under, powercut.WithoutReserve)
		}
		if id == elder {
			under = slices.Concat(under, withSmallCaches)
		}
		s.links.Spawn(id, under...)
		p := s.Process(id)

		go func() {
			defer log.Close()
			err := p.WhyEnded()
			if _, expected := s.stopping.LoadAndDelete(p); !expected && s.ctx.Err() == nil {
				s.must(fmt.Errorf("%s has ended: %w", id, err))
			}
		}()
	}
}

// kill is kill -9.
func (s *site) kill(ids ...string) {
	for _, id := range ids {
		s.stopping.Store(s.Process(id), true)
		s.Kill(id)
	}
}

// dial connects an identity to some nodes.
func (s *site) dial(name string, ids []string) (c *client.Client) {
	f := s.FilesOf(name)
	o := client.Options{Servers: s.servers(ids), CertFile: f.Cert, KeyFile: f.Key, CAFile: f.CA, RequestTimeout: -1,
		Renew: true, Logger: slog.New(slog.DiscardHandler)}
	s.await("connect "+name, func(ctx context.Context) (err error) {
		c, err = client.Dial(ctx, o)
		return err
	})
	return c
}

func closeClient(c *client.Client) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = c.Close(ctx) // the journal has the outcomes
}

// waxwing runs a command of the operator in the site's folder.
func (s *site) waxwing(args ...string) error {
	servers := s.servers(voters)
	f, cmd := s.FilesOf("admin"), exec.CommandContext(s.ctx, s.binary, args...)
	cmd.Dir, cmd.Env = s.Dir, []string{"WAXWING_CONFIG_DIR=" + s.Dir, "WAXWING_SERVER=" + strings.Join(servers, ","),
		"WAXWING_CERT=" + f.Cert, "WAXWING_KEY=" + f.Key, "WAXWING_CA=" + f.CA, "WAXWING_TIMEOUT=1m"}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("waxwing %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}

// awaitMembers waits until each of the nodes answers, and its figures fulfil a condition.
func (s *site) awaitMembers(admin *client.Client, ids []string, what string, ok func(*clientadmin.MemberInfo) bool) {
	s.t.Helper()
	s.await(what, func(ctx context.Context) error {
		status, err := clientadmin.New(admin).Cluster().Status(ctx)
		if err != nil {
			return err
		}

		for _, id := range ids {
			i := slices.IndexFunc(status.Members, func(m clientadmin.MemberInfo) bool { return m.ID == id })
			if i < 0 {
				return fmt.Errorf("%s is no member", id)
			} else if m := &status.Members[i]; m.Error != "" || !ok(m) {
				return fmt.Errorf("%+v", *m)
			}
		}

		return nil
	})
}
