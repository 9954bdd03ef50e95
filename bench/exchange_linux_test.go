package bench_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/test/harness/oidctest"
)

// replicasAtOnce is how many pods of one service BenchmarkExchanges starts together.
const replicasAtOnce = 500

// BenchmarkExchanges measures the time from publisher to subscriber at 1,000 records per second, on three broker
// processes. An operation is ten seconds alone, and ten seconds at whose beginning 500 pods exchange their OIDC tokens
// at the leader, all at once and from one address. Every exchange must succeed. It reports the medians of both p99s,
// their ratio, and how long the last pod has waited. Run it with -benchtime 5x or more.
//
// Real pods have machines of their own. So these run in another process than the publisher, at the lowest priority.
func BenchmarkExchanges(b *testing.B) {
	const phase = 10 * time.Second
	s := startIssuingNodes(b)
	publisher, reader := s.dialLeader(b), s.dialLeader(b)
	key := oidctest.NewKey("platform")
	s.trustTokensOf(b, publisher, key)

	var alone, besides, lastPod []float64
	for round := 0; b.Loop(); round++ {
		alone = append(alone, ms(at(s.steadyWaits(b, publisher, reader, phase), 0.99)))

		// Each round has its own service, so that none meets the rate limit of an identity.
		pods := s.podsOf(b, key, fmt.Sprint("service-", round))
		var starting sync.WaitGroup
		starting.Go(func() { lastPod = append(lastPod, ms(pods.start(b))) })

		besides = append(besides, ms(at(s.steadyWaits(b, publisher, reader, phase), 0.99)))
		starting.Wait()
	}

	b.Logf("p99 alone %.2f ms, besides the exchanges %.2f ms, last pod %.0f ms", alone, besides, lastPod)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(median(alone), "p99-ms-alone")
	b.ReportMetric(median(besides), "p99-ms-besides")
	b.ReportMetric(median(besides)/median(alone), "ratio")
	b.ReportMetric(median(lastPod), "last-pod-ms")
}

// startIssuingNodes starts three brokers that have the issuing key.
func startIssuingNodes(b *testing.B) *replicated {
	c := newSite(b, 1024).prepare(b, 3, nil)
	if err := c.Authority.ExportFile(c.File("issuer.pem"), c.File("passphrase")); err != nil {
		b.Fatal(err)
	}

	c.Set(map[string]string{"issuer.file": c.File("issuer.pem"), "issuer.passphrase_file": c.File("passphrase")})
	c.Start(c.IDs...)

	r := &replicated{threeNodes: &threeNodes{Cluster: c, b: b}}
	r.lead = r.leader()
	return r
}

// trustTokensOf replaces the policy with one that has a rule for the tokens that key signs.
func (r *replicated) trustTokensOf(b *testing.B, c *client.Client, key oidctest.Key) {
	document := fmt.Appendf(nil, `
oidc:
  - {issuer: "https://platform", keys: '%s', audience: mq, claims: {namespace: [shop]},
     identity: "spiffe://%[2]s/shop/{name}"}
bindings:
  - {identity: "spiffe://%[2]s/shop/*", allow: [{verbs: [publish], topics: [orders]}]}
  - identity: "spiffe://%[2]s/client/*"
    allow: [{verbs: [admin, observe]}, {verbs: [publish, subscribe, manage], topics: [">"]}]
`, oidctest.KeySet(key), r.Authority.TrustDomain)

	policy := admin.New(c).Policy()
	now, err := policy.Get(b.Context())
	if err != nil {
		b.Fatal(err)
	}
	if _, err := policy.Apply(b.Context(), admin.PolicyChange{Document: document, Expect: now.Version}); err != nil {
		b.Fatal(err)
	}
}

// pods describes a service's replicas to their process. Each has its own token, and knows only the leader.
type pods struct {
	Leader     string
	Roots      []byte
	TokenFiles []string
}

func (r *replicated) podsOf(b *testing.B, key oidctest.Key, service string) pods {
	p := pods{Leader: r.Address(r.IDs[r.lead]).Client, Roots: r.Authority.RootsPEM()}
	for i := range replicasAtOnce {
		pod := fmt.Sprint(service, "-", i)
		token := key.Sign(oidctest.Pod("https://platform", "mq", "shop", service, pod))
		if err := os.WriteFile(r.File(pod), []byte(token), 0o600); err != nil {
			b.Fatal(err)
		}

		p.TokenFiles = append(p.TokenFiles, r.File(pod))
	}
	return p
}

// podsVariable makes the test program act as the pods, which it reads from its standard input.
const podsVariable = "WAXWING_BENCH_PODS"

// start runs the pods' process, and returns how long the last pod has waited for its certificate.
func (p pods) start(b *testing.B) time.Duration {
	input, _ := json.Marshal(p)
	process := exec.CommandContext(b.Context(), "nice", "-n", "19", os.Args[0])
	process.Env = append(os.Environ(), podsVariable+"=1")
	process.Stdin = bytes.NewReader(input)
	process.Stderr = os.Stderr

	output, err := process.Output()
	if err != nil {
		b.Errorf("the pods: %v", err)
		return 0
	}

	took, err := time.ParseDuration(string(output))
	if err != nil {
		b.Error(err)
	}
	return took
}

func TestMain(m *testing.M) {
	if os.Getenv(podsVariable) == "" {
		m.Run()
		return
	}

	var p pods
	if err := json.NewDecoder(os.Stdin).Decode(&p); err != nil {
		log.Fatal(err)
	}

	began := time.Now()
	var starting sync.WaitGroup
	for _, token := range p.TokenFiles {
		starting.Go(func() {
			exchange(client.Options{Servers: []string{p.Leader}, ServerName: "localhost", TokenFile: token, CAPEM: p.Roots})
		})
	}

	starting.Wait()
	fmt.Print(time.Since(began))
}

// exchange gets one certificate, as `waxwing cert enroll` does. It ends the process if that fails.
func exchange(pod client.Options) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	pod.Identity().Provider.Watch(ctx, func(_ *identity.Credentials, err error) {
		cancel()
		if err != nil {
			log.Fatal(err)
		}
	})
}
