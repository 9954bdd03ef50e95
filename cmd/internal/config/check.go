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

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/crlfetch"
	"github.com/waxwing-mq/waxwing/identity/workload"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/storage"
)

// configChecker checks a whole configuration and collects all errors.
type configChecker struct {
	config *Config
	errs   []error
}

// check returns all errors, each with the place of its value. unreadable holds the keys whose values could not be
// parsed. They were reported already, and must not be reported as missing, too.
func (c *Config) check(unreadable map[string]bool) []error {
	checker := &configChecker{config: c}
	checker.required(unreadable)
	checker.names()
	checker.addresses()
	checker.cluster(unreadable)
	checker.identity()
	checker.issuer()
	checker.log()
	checker.storage()
	checker.encryption()
	checker.archive()
	checker.limits()
	return checker.errs
}

// problem records an error at the place where the key was set.
func (c *configChecker) problem(key, format string, values ...any) {
	c.problemAt(c.config.origins[key], key, format, values...)
}

func (c *configChecker) problemAt(at cli.Origin, key, format string, values ...any) {
	c.errs = append(c.errs, &cli.ValueError{At: at, Text: key + ": " + fmt.Sprintf(format, values...)})
}

// oneOf checks a setting that has a few fixed values.
func (c *configChecker) oneOf(key, value string, allowed ...string) {
	if !slices.Contains(allowed, value) {
		last := len(allowed) - 1
		c.problem(key, "%q: use %s or %s", value, strings.Join(allowed[:last], ", "), allowed[last])
	}
}

// required checks that every required key has a value. With the Workload API, the three TLS files must not be set.
func (c *configChecker) required(unreadable map[string]bool) {
	for _, s := range c.config.settings() {
		if c.config.WorkloadAPI != "" && slices.Contains([]string{"tls.cert", "tls.key", "tls.ca"}, s.key) {
			if s.get() != "" {
				c.problem(s.key, "tls.workload_api replaces it; remove one of the two")
			}
			continue
		}

		if s.required && s.get() == "" && !unreadable[s.key] {
			c.errs = append(c.errs, &cli.ValueError{
				Text: fmt.Sprintf("%s is missing: %s Set it in the file, by %s or by --%s", s.key, s.doc, Env(s.key),
					s.flag())})
		}
	}
}

// names checks the trust domain and the node ID. If one is missing, the method required reports that.
func (c *configChecker) names() {
	domain := cmp.Or(c.config.TrustDomain, "example.org")
	if err := identity.CheckTrustDomain(domain); err != nil {
		c.problem("trust_domain", "%v", err)
	}

	if err := node.CheckZone(c.config.Zone); err != nil {
		c.problem("node.zone", "%q: %v", c.config.Zone, err)
	}

	if node := c.config.NodeID; node != "" {
		if err := identity.CheckNode(node); err != nil {
			c.problem("node.id", "%q cannot be part of an identity: %v", node, err)
		}
	}
}

// addresses checks the addresses on which the node listens, and those that it advertises.
func (c *configChecker) addresses() {
	config := c.config
	addresses := []struct {
		key, value string
		optional   bool
	}{
		{"listen.client", config.ListenClient, false},
		{"listen.peer", config.ListenPeer, true},
		{"listen.https", config.ListenHTTPS, true},
		{"advertise.client", config.AdvertiseClient, true},
		{"advertise.peer", config.AdvertisePeer, true},
		{"listen.kafka", config.ListenKafka, true},
		{"advertise.kafka", config.AdvertiseKafka, true},
	}

	for _, a := range addresses {
		if a.optional && a.value == "" {
			continue
		}

		if err := checkAddress(a.value); err != nil {
			c.problem(a.key, "%v", err)
		} else if strings.HasPrefix(a.key, "advertise.") && !isReachable(a.value) {
			c.problem(a.key, "%q: nobody can connect there; give the HOST:PORT by which others reach this node", a.value)
		}
	}

	c.kafkaHost()
}

// kafkaHost requires a host for Kafka clients, because they only use the addresses that brokers advertise.
func (c *configChecker) kafkaHost() {
	config := c.config
	if config.ListenKafka == "" {
		return
	}

	// Without an advertised address, the host of either listener will do.
	for _, address := range []string{config.ListenKafka, config.ListenClient} {
		host, _, err := net.SplitHostPort(cmp.Or(config.AdvertiseKafka, config.AdvertiseClient, address))
		if err != nil {
			return // the caller has reported the malformed address
		}
		if host != "" && !net.ParseIP(host).IsUnspecified() {
			return
		}
	}

	c.problem("advertise.kafka", "Kafka clients need the host of this node; set it to HOST:PORT")
}

// cluster checks the settings about the other nodes.
func (c *configChecker) cluster(unreadable map[string]bool) {
	config := c.config
	if d, err := units.ParseDuration(config.Election); err != nil || d < cluster.ElectionMin || d > cluster.ElectionMax {
		c.problem("cluster.election_timeout", "%q: it must be a duration from %v to %v", config.Election,
			cluster.ElectionMin, cluster.ElectionMax)
	}

	c.oneOf("cluster.replace_lost_nodes", config.ReplaceLost, "true", "false")
	c.oneOf("cluster.accept_new_nodes", config.AcceptNew, "true", "false")

	// The remaining checks count the nodes of the list, so with an incomplete list they would report false errors.
	if unreadable["cluster.join"] {
		return
	}

	ids := map[string]bool{}
	for i, item := range config.Join {
		n, err := ParseNode(item)
		if err == nil && ids[n.ID] {
			err = fmt.Errorf("%q: node %s is named twice", item, n.ID)
		}
		contradictsAdvertised := n.ID == config.NodeID && config.AdvertisePeer != "" && config.AdvertisePeer != n.Address
		if err == nil && contradictsAdvertised {
			err = fmt.Errorf("%q: advertise.peer is %q; use the same address in both settings", item, config.AdvertisePeer)
		}
		if err != nil {
			c.problemAt(config.itemOrigins["cluster.join"][i], "cluster.join", "%v", err)
			continue
		}
		ids[n.ID] = true
	}

	// A node that joins later needs two addresses: that of a member, and its own, from the list or from advertise.peer.
	lacksSecondAddress := len(config.Join) == 1 && (ids[config.NodeID] || config.AdvertisePeer == "")

	switch {
	case config.BootstrapExpect < 0 || config.BootstrapExpect == 1 || config.BootstrapExpect > cluster.NodesMax:
		c.problem("cluster.bootstrap_expect",
			"%d: it must be from 2 to %d, or 0 for a single node and for one that joins later",
			config.BootstrapExpect, cluster.NodesMax)
	case config.BootstrapExpect == 0 && lacksSecondAddress:
		c.problem("cluster.join", "it names only one node; list this node and at least one member of the cluster")
	case config.BootstrapExpect != 0 && config.BootstrapExpect != len(config.Join):
		c.problem("cluster.bootstrap_expect",
			"%d, but cluster.join names %s; both must have the same number, on every node",
			config.BootstrapExpect, cli.Plural(len(config.Join), "node"))
	case len(config.Join) > 0 && config.NodeID != "" && !ids[config.NodeID]:
		// A node that joins later may leave itself out of the list, if advertise.peer gives its address.
		if _, err := ParseNode(config.NodeID + "@" + config.AdvertisePeer); err != nil {
			c.problem("cluster.join", "this node, %s, is missing; list it, or set advertise.peer if it joins later",
				config.NodeID)
		}
	}

	if len(config.Join) > 0 && config.ListenPeer == "" {
		c.problem("listen.peer", "it must not be empty, because the nodes of a cluster connect to each other")
	}
}

// isReachable reports whether others can connect to an address. One such as ":7420" or "0.0.0.0:0" is only good for
// listening.
func isReachable(address string) bool {
	host, port, err := net.SplitHostPort(address)
	hasHost := host != "" && !net.ParseIP(host).IsUnspecified()
	hasPort := port != "" && port != "0"
	return err == nil && hasHost && hasPort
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

func (c *configChecker) revocationLists() {
	c.oneOf("tls.crl_expired", c.config.CRLExpired, CRLAccept, CRLRefuse)
	if strings.Contains(c.config.TLSCRL, "://") {
		c.problem("tls.crl", "it takes a file; put a URL into the list tls.crl_urls")
	}

	if len(c.config.CRLURLs) > crlfetch.URLsMax {
		c.problem("tls.crl_urls", "it has %d URLs; at most %d are allowed", len(c.config.CRLURLs), crlfetch.URLsMax)
	}
	for i, url := range c.config.CRLURLs {
		if err := crlfetch.CheckURL(url); err != nil {
			c.problem("tls.crl_urls", "item %d: %v", i+1, err)
		}
	}
}

// identity checks the rules that map certificates to identities, the issuers, and the sections tls and kafka.
func (c *configChecker) identity() {
	for i, r := range c.config.Rules {
		if err := r.Check(); err != nil {
			c.problemAt(c.config.itemOrigins[rulesKey][i], rulesKey, "rule %d: %v", i+1, err)
		}
	}

	if err := workload.CheckAddress(c.config.WorkloadAPI); c.config.WorkloadAPI != "" && err != nil {
		c.problem("tls.workload_api", "%v", err)
	}

	if (c.config.TLSServerCert == "") != (c.config.TLSServerKey == "") {
		c.problem("tls.server_cert", "set it together with tls.server_key")
	} else if c.config.TLSServerCert != "" && c.config.WorkloadAPI != "" {
		c.problem("tls.server_cert", "it cannot be combined with tls.workload_api")
	}

	c.oneOf("tls.client_usage", c.config.ClientUsage, UsageRequired, UsageOptional)
	c.oneOf("tls.key_mode", c.config.KeyMode, cli.KeyModePrivate, cli.KeyModeAny)

	c.oneOf("policy.reload", c.config.PolicyReload, "true", "false")

	c.oneOf("kafka.spread_reads", c.config.SpreadReads, "true", "false")
	c.oneOf("kafka.publisher_header", c.config.PublisherHeader, "true", "false")
	if _, err := units.ParseDuration(c.config.RebalanceDelay); err != nil {
		c.problem("kafka.initial_rebalance_delay", "%q: it must be a duration, such as 3s or 0s", c.config.RebalanceDelay)
	}
	if d := Duration(c.config.ConsumerSession); d < 2*time.Second || d > 30*time.Minute {
		c.problem("kafka.consumer_session_timeout", "%q: it must be a duration from 2s to 30m", c.config.ConsumerSession)
	}
	if d := Duration(c.config.TransactionMax); d < time.Second || d > txnstate.TransactionTimeoutMax {
		c.problem("kafka.transaction_timeout_max", "%q: it must be a duration from 1s to 12h", c.config.TransactionMax)
	}

	c.revocationLists()

	if identity.CheckTrustDomain(c.config.TrustDomain) != nil {
		return // the method names has reported it, and it would make every issuer look wrong
	}

	for i, v := range c.config.Issuers {
		if err := v.Check(c.config.TrustDomain); err != nil {
			c.problemAt(c.config.itemOrigins[issuersKey][i], issuersKey, "issuer %d: %v", i+1, err)
		}
	}
}

func (c *configChecker) log() {
	c.oneOf("log.level", c.config.LogLevel, "debug", "info", "warn", "error")
	c.oneOf("log.format", c.config.LogFormat, "auto", "text", "json")
	if n := c.config.AuditBytes; n != 0 && n < cli.AuditBytesMin {
		c.problem("audit.file_bytes", "%d: it must be at least %d, or 0", n, cli.AuditBytesMin)
	}
	if age := c.config.AuditChangesAge; age != "forever" && Duration(age) < 24*time.Hour {
		c.problem("audit.changes_max_age", "%q: it must be a duration of at least one day, such as 400d, or forever", age)
	}
}

// storage checks the section storage. A size of 0 is valid: the node then derives the size from its disk.
func (c *configChecker) storage() {
	config := c.config
	outOfRange := config.SegmentBytes < storage.SegmentBytesMin || config.SegmentBytes > segmentBytesMax
	if config.SegmentBytes != 0 && outOfRange {
		c.problem("storage.segment_bytes", "%d: it must be from %d to %d, or 0", config.SegmentBytes,
			storage.SegmentBytesMin, segmentBytesMax)
	}

	least := storage.GuardMin(int64(config.SegmentBytes))
	if config.GuardBytes != 0 && uint64(config.GuardBytes) < least {
		c.problem("storage.guard_bytes",
			"%d: it must be at least %d, the space that the raft log and the next segment can need at once, or 0",
			config.GuardBytes, least)
	}

	if config.EraseWithin != "off" && Duration(config.EraseWithin) < time.Minute {
		c.problem("storage.erase_within", "%q: it must be a duration of at least one minute, such as 24h, or off",
			config.EraseWithin)
	}
	if config.ScrubRate < storage.ScrubBytesPerSecondMin {
		c.problem("storage.scrub_bytes_per_second", "%d: it must be at least %d", config.ScrubRate,
			storage.ScrubBytesPerSecondMin)
	}

	durations := []struct{ key, value string }{
		{"storage.segment_age", config.SegmentAge},
		{"storage.retention_interval", config.RetainEvery},
		{"storage.stall_reject", config.StallReject},
		{"storage.stall_end", config.StallEnd},
		{"storage.scrub_interval", config.ScrubInterval},
	}
	for _, d := range durations {
		if v, err := units.ParseDuration(d.value); err != nil || v < time.Second {
			c.problem(d.key, "%q: it must be a duration of at least one second, such as 30m", d.value)
		}
	}

	if Duration(config.StallEnd) < Duration(config.StallReject) {
		c.problem("storage.stall_end", "%q: it must not be below storage.stall_reject, %s", config.StallEnd,
			config.StallReject)
	}
}

func (c *configChecker) limits() {
	if n := c.config.Limits.MemoryBytes; n < 0 {
		c.problem("node.memory_bytes", "%d: it must be a size such as 512MiB, or 0", n)
	}
	for _, f := range c.config.Limits.Problems() {
		c.problem(f.Key, "%s", f.Text)
	}
}

// sortByLine sorts errors by their line in the file. Errors without a line come last.
func sortByLine(errs []error) {
	line := func(err error) int {
		if f, ok := errors.AsType[*cli.ValueError](err); ok && f.At.Line > 0 {
			return f.At.Line
		}
		return bytesMax + 1 // no file has so many lines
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
