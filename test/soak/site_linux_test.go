package soak

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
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
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/clients"
	"github.com/waxwing-mq/waxwing/test/harness/powercut"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

const (
	elder   = "n1" // it is never restarted, because that would hide its leaks
	standby = "n4"

	attemptTimeout = time.Minute      // after it, a request is made again
	patience       = 10 * time.Minute // what has not happened by then is stuck
	archiveKeep    = time.Minute      // how far back the archive can restore

	nodeMemoryBytes = 1 << 30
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
	binary string                  // of this source
	broker string                  // the program that nodes start with; an older one until the upgrade
	https  map[string]*httpsClient // by identity
	key    string                  // the current line of the key file

	hosts      map[string]*processtest.Host    // by node
	namespaces map[string]string               // by node: the path of its network namespace
	logSinks   map[string]*processtest.LogSink // by node; only the goroutine that starts nodes uses it
	disks      map[string]*powercut.Disk       // by node; likewise
	samples    []sample                        // likewise

	languages     []clients.Language
	standbyConfig []byte    // without the settings for its renewal
	issued        time.Time // when issue last ran
	stopping      sync.Map  // has the processes that may end

	protocolChanges atomic.Uint64 // Each step makes the pipeline change its group.protocol.
}

// servers returns the client addresses of nodes.
func (s *site) servers(ids []string) (addresses []string) {
	for _, id := range ids {
		addresses = append(addresses, s.Address(id).Client)
	}
	return addresses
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

// spawn starts nodes. The run fails if one of them ends by itself.
func (s *site) spawn(ids ...string) {
	for _, id := range ids {
		log, err := os.OpenFile(s.File("logs/"+id), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
		s.must(err)
		s.logSinks[id] = &processtest.LogSink{Next: log}
		s.Log = s.logSinks[id]

		enter := []string{"nsenter", "--net=" + s.namespaces[id]}
		under := slices.Concat(s.hosts[id].Under(), enter, powercut.WithoutReserve)
		p := s.SpawnWith(id, launch.Options{Binary: s.broker, Under: under})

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

// stop stops nodes with a signal, one after the other.
func (s *site) stop(ids ...string) {
	ctx, cancel := context.WithTimeout(s.ctx, patience)
	defer cancel()

	for _, id := range ids {
		s.stopping.Store(s.Process(id), true)
		if err := s.Process(id).Stop(ctx); err != nil {
			s.must(fmt.Errorf("stop %s: %w", id, err))
		}
	}
}

// dial connects an identity to some nodes.
func (s *site) dial(name string, ids []string) (c *client.Client) {
	f := s.FilesOf(name)
	o := client.Options{Servers: s.servers(ids), CertFile: f.Cert, KeyFile: f.Key, CAFile: f.CA, Renew: true,
		Logger: slog.New(slog.DiscardHandler)}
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
