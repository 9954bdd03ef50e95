package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Names of limits in Row.CappedBy.
const (
	connectRateLimit = "limits.connects_per_second"
	publishQuota     = "the policy's publish quota"
	readQuota        = "the policy's read quota"

	// A broker closes the connection at this limit before it could name it, so this is a guess.
	handshakeLimit = "closed handshakes, probably limits.handshakes_per_second"
)

const (
	limitPause = 100 * time.Millisecond // between two attempts to connect
	limitTries = 100                    // before closed handshakes count as a failure
	quotaEvery = 2 * time.Second        // brokers remember for 5 seconds that a quota has slowed an identity down
)

// limitKey finds the limit in the text of a refusal, which has no field for it.
var limitKey = regexp.MustCompile(`limits\.\w+`)

// limitOf returns the limit that has refused a connection, or "".
func limitOf(err error) string {
	// A record has left on this connection, so another attempt could store it twice.
	if _, unknown := errors.AsType[*client.UnknownOutcomeError](err); unknown {
		return ""
	}

	if refused, ok := errors.AsType[*client.RefusedError](err); ok && refused.Code == protocol.CodeLimit {
		return limitKey.FindString(refused.Text)
	}
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) {
		return handshakeLimit
	}
	return ""
}

// limitsReached collects the limits that have capped a measurement. Any goroutine may call its methods.
type limitsReached struct {
	mu    sync.Mutex
	names []string // Guarded by mu.
}

func (l *limitsReached) add(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if !slices.Contains(l.names, name) {
		l.names = append(l.names, name)
	}
}

func (l *limitsReached) list() []string {
	l.mu.Lock()
	defer l.mu.Unlock()

	return slices.Sorted(slices.Values(l.names))
}

// dialWithinLimits repeats dial for as long as a limit on the rate of connections refuses it. It notes each limit in
// reached, which is nil for a connection that is not measured.
func dialWithinLimits[C any](j *job, reached *limitsReached, dial func() (C, error)) (C, error) {
	for try := 1; ; try++ {
		conn, err := dial()
		limit := limitOf(err)

		// Until one connection has worked, a closed handshake more likely means a wrong address.
		if limit == "" || limit == handshakeLimit && j.admin == nil {
			return conn, err
		}
		if reached != nil {
			reached.add(limit)
		}

		// Waiting helps only with limits on the rate. A closed handshake may have another cause, so those retries end.
		retry := limit == connectRateLimit || limit == handshakeLimit && try < limitTries
		if !retry {
			return conn, err
		}

		select {
		case <-time.After(limitPause):
		case <-j.stop:
			return conn, err
		}
	}
}

// watchQuotas keeps asking the brokers whether a quota throttles the measured traffic. stop returns the names of the
// quotas that did.
func (j *job) watchQuotas(ctx context.Context) (stop func() []string) {
	// admin is nil for a broker that is not Waxwing, and Own means that the bench has started the brokers itself.
	scenario := j.o.Scenario
	if j.admin == nil || j.target.Own || scenario == Connections {
		return func() []string { return nil }
	}

	publishes := !slices.Contains([]Scenario{Sub, Group, Jobs}, scenario)
	reads := !slices.Contains([]Scenario{Pub, Compression, Failover}, scenario) && !j.o.sequential()

	var reached limitsReached
	ask := func(ctx context.Context) {
		// The measurement is valid without an answer, which needs the right "observe".
		identities, _, _ := admin.New(j.admin).Cluster().Traffic(ctx)
		for _, traffic := range identities {
			if traffic.Identity != j.admin.Welcome().Identity {
				continue
			}
			if publishes && traffic.Publish.Throttled {
				reached.add(publishQuota)
			}
			if reads && traffic.Read.Throttled {
				reached.add(readQuota)
			}
		}
	}

	stopAsking := tick.Start(ctx, func(ctx context.Context) {
		for range tick.Every(ctx, quotaEvery) {
			ask(ctx)
		}
	})
	return func() []string {
		stopAsking()
		ask(ctx) // the run may be shorter than quotaEvery
		return reached.list()
	}
}

// cappedBy says which limits have capped a row in any run, or returns "".
func (r *spreadRow) cappedBy() string {
	if len(r.limits) == 0 {
		return ""
	}

	names := slices.Compact(slices.Sorted(slices.Values(r.limits)))
	return "capped by " + strings.Join(names, " and ")
}

// headLines returns the conditions of a result, and a line for each row that a limit has capped.
func (r *Result) headLines() [][2]string {
	lines := r.Conditions.lines()
	for _, row := range r.spreads() {
		if len(row.limits) > 0 {
			lines = append(lines, [2]string{"limit", fmt.Sprintf("row %q is %s", row.name, row.cappedBy())})
		}
	}
	return lines
}
