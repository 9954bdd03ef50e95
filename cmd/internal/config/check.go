package config

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/workload"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/storage"
)

// configChecker checks a whole configuration and collects all errors.
type configChecker struct {
	c    *Config
	errs []error
}

// check returns all errors, each with the place of its value. misread holds the keys that were already reported as
// unreadable.
func (c *Config) check(misread map[string]bool) []error {
	k := &configChecker{c: c}
	k.required(misread)
	k.names()
	k.addresses()
	k.cluster(misread)
	k.identity()
	k.issuer()
	k.log()
	k.storage()
	k.encryption()
	k.archive()
	k.limits()
	return k.errs
}

func (k *configChecker) problem(key, format string, values ...any) {
	k.problemAt(k.c.origins[key], key, format, values...)
}

func (k *configChecker) problemAt(at cli.Origin, key, format string, values ...any) {
	k.errs = append(k.errs, &cli.ValueError{At: at, Text: key + ": " + fmt.Sprintf(format, values...)})
}

// oneOf checks a setting that has a few fixed values.
func (k *configChecker) oneOf(key, value string, allowed ...string) {
	if last := len(allowed) - 1; !slices.Contains(allowed, value) {
		k.problem(key, "%q: use %s or %s", value, strings.Join(allowed[:last], ", "), allowed[last])
	}
}

func (k *configChecker) required(misread map[string]bool) {
	for _, s := range k.c.settings() {
		if k.c.WorkloadAPI != "" && slices.Contains([]string{"tls.cert", "tls.key", "tls.ca"}, s.key) {
			if s.get() != "" {
				k.problem(s.key, "tls.workload_api replaces it; remove one of the two")
			}
			continue
		}
		if s.required && s.get() == "" && !misread[s.key] {
			k.errs = append(k.errs, &cli.ValueError{
				Text: fmt.Sprintf("%s is missing: %s Set it in the file, by %s or by --%s", s.key, s.doc, Env(s.key),
					s.flag())})
		}
	}
}

// names checks the trust domain and the node ID independently.
func (k *configChecker) names() {
	domain := cmp.Or(k.c.TrustDomain, "example.org")
	if err := identity.CheckTrustDomain(domain); err != nil {
		k.problem("trust_domain", "%v", err)
	}
	if node := k.c.NodeID; node != "" {
		if err := identity.CheckNode(node); err != nil {
			k.problem("node.id", "%q cannot be part of an identity: %v", node, err)
		}
	}
}

func (k *configChecker) addresses() {
	c := k.c
	for _, l := range []struct {
		key, value string
		may        bool // be empty
	}{{"listen.client", c.ListenClient, false}, {"listen.peer", c.ListenPeer, true}, {"listen.https", c.ListenHTTPS,
		true}, {"advertise.client", c.AdvertiseClient, true}, {"advertise.peer", c.AdvertisePeer, true},
		{"listen.kafka", c.ListenKafka, true}, {"advertise.kafka", c.AdvertiseKafka, true}} {
		if err := checkAddress(l.value); err != nil && (l.value != "" || !l.may) {
			k.problem(l.key, "%v", err)
		} else if strings.HasPrefix(l.key, "advertise.") && l.value != "" && !isReachable(l.value) {
			k.problem(l.key, "%q: nobody can connect there; give the HOST:PORT by which others reach this node", l.value)
		}
	}
	k.kafkaHost()
}

// kafkaHost requires a host for Kafka clients, because they only use the addresses that brokers advertise.
func (k *configChecker) kafkaHost() {
	c := k.c
	for _, address := range []string{c.ListenKafka, c.ListenClient} {
		host, _, err := net.SplitHostPort(cmp.Or(c.AdvertiseKafka, c.AdvertiseClient, address))
		if c.ListenKafka == "" || err != nil || host != "" && !net.ParseIP(host).IsUnspecified() {
			return
		}
	}
	k.problem("advertise.kafka", "Kafka clients need the host of this node; set it to HOST:PORT")
}

// cluster checks the settings about the other nodes.
func (k *configChecker) cluster(misread map[string]bool) {
	c := k.c
	if d, err := units.ParseDuration(c.Election); err != nil || d < cluster.ElectionMin || d > cluster.ElectionMax {
		k.problem("cluster.election_timeout", "%q: it must be a duration from %v to %v", c.Election, cluster.ElectionMin,
			cluster.ElectionMax)
	}
	k.oneOf("cluster.replace_lost_nodes", c.ReplaceLost, "true", "false")
	k.oneOf("cluster.accept_new_nodes", c.AcceptNew, "true", "false")
	if misread["cluster.join"] {
		return
	}
	ids := map[string]bool{}
	for i, item := range c.Join {
		n, err := ParseNode(item)
		if err == nil && ids[n.ID] {
			err = fmt.Errorf("%q: node %s is named twice", item, n.ID)
		}
		if err == nil && n.ID == c.NodeID && c.AdvertisePeer != "" && c.AdvertisePeer != n.Address {
			err = fmt.Errorf("%q: advertise.peer is %q", item, c.AdvertisePeer)
		}
		if err != nil {
			k.problemAt(c.itemOrigins["cluster.join"][i], "cluster.join", "%v", err)
			continue
		}
		ids[n.ID] = true
	}
	switch {
	case c.BootstrapExpect < 0 || c.BootstrapExpect == 1 || c.BootstrapExpect > cluster.NodesMax:
		k.problem("cluster.bootstrap_expect",
			"%d: it must be from 2 to %d, or 0 for a single node and for one that joins later",
			c.BootstrapExpect, cluster.NodesMax)
	case c.BootstrapExpect == 0 && len(c.Join) == 1 && (ids[c.NodeID] || c.AdvertisePeer == ""):
		k.problem("cluster.join", "it names only one node; list this node and at least one member of the cluster")
	case c.BootstrapExpect != 0 && c.BootstrapExpect != len(c.Join):
		k.problem("cluster.bootstrap_expect",
			"%d, but cluster.join names %s; both must have the same number, on every node",
			c.BootstrapExpect, cli.Plural(len(c.Join), "node"))
	case len(c.Join) > 0 && c.NodeID != "" && !ids[c.NodeID]:
		if _, err := ParseNode(c.NodeID + "@" + c.AdvertisePeer); err != nil {
			k.problem("cluster.join", "this node, %s, is missing; list it, or set advertise.peer if it joins later", c.NodeID)
		}
	}
	if len(c.Join) > 0 && c.ListenPeer == "" {
		k.problem("listen.peer", "it must not be empty, because the nodes of a cluster connect to each other")
	}
}

// isReachable reports whether an address is one to connect to, and not only one to listen on.
func isReachable(address string) bool {
	host, port, err := net.SplitHostPort(address)
	return err == nil && host != "" && !net.ParseIP(host).IsUnspecified() && port != "" && port != "0"
}

// ParseNode reads ID@HOST:PORT.
func ParseNode(s string) (cluster.Node, error) {
	id, address, ok := strings.Cut(s, "@")
	if !ok || id == "" {
		return cluster.Node{}, fmt.Errorf("%q is not ID@HOST:PORT", s)
	}
	if !isReachable(address) {
		return cluster.Node{}, fmt.Errorf("%q is not an ID@HOST:PORT that other nodes can reach", s)
	}
	if err := checkAddress(address); err != nil {
		return cluster.Node{}, err
	}
	return cluster.Node{ID: id, Address: address}, nil
}

// identity checks the rules that map certificates to identities, and the issuers.
func (k *configChecker) identity() {
	for i, r := range k.c.Rules {
		if err := r.Check(); err != nil {
			k.problemAt(k.c.itemOrigins[rulesKey][i], rulesKey, "rule %d: %v", i+1, err)
		}
	}
	if err := workload.CheckAddress(k.c.WorkloadAPI); k.c.WorkloadAPI != "" && err != nil {
		k.problem("tls.workload_api", "%v", err)
	}
	if (k.c.TLSServerCert == "") != (k.c.TLSServerKey == "") {
		k.problem("tls.server_cert", "set it together with tls.server_key")
	} else if k.c.TLSServerCert != "" && k.c.WorkloadAPI != "" {
		k.problem("tls.server_cert", "it cannot be combined with tls.workload_api")
	}
	k.oneOf("tls.client_usage", k.c.ClientUsage, UsageRequired, UsageOptional)
	k.oneOf("tls.key_mode", k.c.KeyMode, cli.KeyModePrivate, cli.KeyModeAny)
	k.oneOf("kafka.publisher_header", k.c.PublisherHeader, "true", "false")
	if _, err := units.ParseDuration(k.c.RebalanceDelay); err != nil {
		k.problem("kafka.initial_rebalance_delay", "%q: it must be a duration, such as 3s or 0s", k.c.RebalanceDelay)
	}
	if d := Duration(k.c.TransactionMax); d < time.Second || d > state.TransactionTimeoutMax {
		k.problem("kafka.transaction_timeout_max", "%q: it must be a duration from 1s to 12h", k.c.TransactionMax)
	}
	k.oneOf("tls.crl_expired", k.c.CRLExpired, CRLAccept, CRLRefuse)
	if identity.CheckTrustDomain(k.c.TrustDomain) != nil {
		return // already reported, and every identity would be wrong
	}
	for i, v := range k.c.Issuers {
		if err := v.Check(k.c.TrustDomain); err != nil {
			k.problemAt(k.c.itemOrigins[issuersKey][i], issuersKey, "issuer %d: %v", i+1, err)
		}
	}
}

func (k *configChecker) log() {
	k.oneOf("log.level", k.c.LogLevel, "debug", "info", "warn", "error")
	k.oneOf("log.format", k.c.LogFormat, "auto", "text", "json")
	if n := k.c.AuditBytes; n != 0 && n < cli.AuditBytesMin {
		k.problem("audit.file_bytes", "%d: it must be at least %d, or 0", n, cli.AuditBytesMin)
	}
	if age := k.c.AuditChangesAge; age != "forever" && Duration(age) < 24*time.Hour {
		k.problem("audit.changes_max_age", "%q: it must be a duration of at least one day, such as 400d, or forever", age)
	}
}

func (k *configChecker) storage() {
	c := k.c
	if c.SegmentBytes != 0 && (c.SegmentBytes < storage.SegmentBytesMin || c.SegmentBytes > segmentBytesMax) {
		k.problem("storage.segment_bytes", "%d: it must be from %d to %d, or 0", c.SegmentBytes, storage.SegmentBytesMin,
			segmentBytesMax)
	}
	if least := storage.GuardMin(int64(c.SegmentBytes)); c.GuardBytes != 0 && uint64(c.GuardBytes) < least {
		k.problem("storage.guard_bytes",
			"%d: it must be at least %d, the space that the raft log and the next segment can need at once, or 0",
			c.GuardBytes, least)
	}
	if c.EraseWithin != "off" && Duration(c.EraseWithin) < time.Minute {
		k.problem("storage.erase_within", "%q: it must be a duration of at least one minute, such as 24h, or off",
			c.EraseWithin)
	}
	if c.ScrubRate < storage.ScrubBytesPerSecondMin {
		k.problem("storage.scrub_bytes_per_second", "%d: it must be at least %d", c.ScrubRate,
			storage.ScrubBytesPerSecondMin)
	}
	for _, d := range []struct{ key, value string }{{"storage.segment_age", c.SegmentAge},
		{"storage.retention_interval", c.RetainEvery}, {"storage.stall_reject", c.StallReject},
		{"storage.stall_end", c.StallEnd}, {"storage.scrub_interval", c.ScrubInterval}} {
		if v, err := units.ParseDuration(d.value); err != nil || v < time.Second {
			k.problem(d.key, "%q: it must be a duration of at least one second, such as 30m", d.value)
		}
	}
	if Duration(c.StallEnd) < Duration(c.StallReject) {
		k.problem("storage.stall_end", "%q: it must not be below storage.stall_reject, %s", c.StallEnd, c.StallReject)
	}
}

func (k *configChecker) limits() {
	if n := k.c.Limits.MemoryBytes; n < 0 {
		k.problem("node.memory_bytes", "%d: it must be a size such as 512MiB, or 0", n)
	}
	for _, f := range k.c.Limits.Problems() {
		k.problem(f.Key, "%s", f.Text)
	}
}

// inOrder sorts errors by line. Errors without a line come last.
func inOrder(errs []error) {
	line := func(err error) int {
		if f, ok := errors.AsType[*cli.ValueError](err); ok && f.At.Line > 0 {
			return f.At.Line
		}
		return bytesMax + 1
	}
	slices.SortStableFunc(errs, func(a, b error) int { return cmp.Compare(line(a), line(b)) })
}

// checkAddress checks that s is HOST:PORT or :PORT.
func checkAddress(s string) error {
	_, port, err := net.SplitHostPort(s)
	if err != nil {
		return fmt.Errorf("%q is not HOST:PORT", s)
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("%q: port %q is not a number from 0 to 65535", s, port)
	}
	return nil
}
