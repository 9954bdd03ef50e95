package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/waxwing-mq/waxwing/internal/principal"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Quota is one limit of the document. The zero value limits nothing.
type Quota = protocol.Quota

// rateRule limits a rate of each identity that matches.
type rateRule struct {
	Quota
	identity identityPattern
}

// StorageQuota limits the stored bytes of some topics together.
type StorageQuota struct {
	Quota
	Prefix string // every name that the quota covers begins with this

	topics []topic.Pattern
}

// Covers reports whether a topic counts against the quota.
func (q *StorageQuota) Covers(name topic.Name) bool {
	return slices.ContainsFunc(q.topics, func(p topic.Pattern) bool { return p.Match(name) })
}

// quotas are the quotas of a document, in its order.
type quotas struct {
	rates   []rateRule
	storage []*StorageQuota

	// byStart indexes the storage quotas by the first segment of their topics. A quota without a single first segment is
	// under "".
	byStart map[string][]*StorageQuota
}

// Rate returns the quota "publish" or "read" of a principal: that of the first matching rule that has one. It looks at
// every rule, so keep the result.
func (p *Policy) Rate(name, id string) Quota {
	id = principal.Fold(id)
	for i := range p.quotas.rates {
		if r := &p.quotas.rates[i]; r.Name == name && principal.Match(r.identity.text, id, nil) {
			return r.Quota
		}
	}
	return Quota{}
}

// StorageQuotas appends the quotas that cover a topic to list. All of them apply.
func (p *Policy) StorageQuotas(list []*StorageQuota, name topic.Name) []*StorageQuota {
	start, _, _ := strings.Cut(string(name), ".")
	for _, key := range [...]string{start, ""} {
		for _, q := range p.quotas.byStart[key] {
			if q.Covers(name) {
				list = append(list, q)
			}
		}
		if start == "" { // the name begins with a dot, so both keys are the same
			break
		}
	}

	return list
}

// Quotas lists the quotas that apply when a principal uses a verb on a resource, which is written as for Explain. used
// measures the topics of a storage quota; it may be nil.
func (p *Policy) Quotas(id string, v Verb, resource string, used func(*StorageQuota) uint64) (list []Quota) {
	name := map[Verb]string{Publish: protocol.QuotaPublish, Subscribe: protocol.QuotaRead, Consume: protocol.QuotaRead}[v]
	if q := p.Rate(name, id); q.Rule != "" {
		list = append(list, q)
	}

	pattern, err := topic.ParsePattern(resource)

	// A wildcard is allowed even if some of its names are denied. The use of their quotas must stay hidden.
	applies := func(topics topic.Pattern) bool {
		return pattern.Overlaps(topics) && p.For(id).DecidePattern(Publish, topics).Reason != ReasonDenied
	}

	for _, q := range p.quotas.storage {
		if v == Publish && err == nil && slices.ContainsFunc(q.topics, applies) {
			list = append(list, q.Quota)
			if used != nil {
				list[len(list)-1].Used = used(q)
			}
		}
	}

	return list
}

// quotas reads the list of quotas. An item limits either the rates of identities or the storage of topics.
func (p *parser) quotas(n *yaml.Node) {
	p.doc.quotas.byStart = map[string][]*StorageQuota{}
	p.list(n, "quotas", quotasMax, func(i int, item *yaml.Node) {
		var id identityPattern
		var topics []topic.Pattern
		var limits []Quota
		before := len(p.problems)
		p.fields(item, "a quota", append(p.limits(&limits),
			field{"identity", func(n *yaml.Node) { p.identity(n, &id) }},
			field{"topics", func(n *yaml.Node) { p.autoTopics(n, &topics) }})...)
		if len(p.problems) > before {
			return
		}

		if !limitsFitTarget(limits, id.text != "", len(topics) > 0) {
			p.problem(item, "a quota needs either identity with publish or read, or topics with storage")
			return
		}

		for _, q := range limits {
			q.Rule = fmt.Sprintf("quotas[%d]", i)
			if q.Name == protocol.QuotaStorage {
				p.addStorage(q, topics)
			} else {
				p.addRate(q, id)
			}
		}
	})
}

// limitsFitTarget reports whether there are limits, and they are either all rates of an identity or the storage of
// topics. identity and topics say which of these the item names.
func limitsFitTarget(limits []Quota, identity, topics bool) bool {
	return len(limits) > 0 && identity != topics &&
		!slices.ContainsFunc(limits, func(q Quota) bool { return (q.Name == protocol.QuotaStorage) != topics })
}

// limits returns the fields publish, read and storage, which quotas and their tests both have.
func (p *parser) limits(into *[]Quota) (fields []field) {
	for _, name := range []string{protocol.QuotaPublish, protocol.QuotaRead, protocol.QuotaStorage} {
		fields = append(fields, field{name, func(n *yaml.Node) {
			p.noteSpelling(n.Value, strictSize)
			bytes, _ := parsed(p, n, name, func(text string) (uint64, error) { return parseLimit(name, text) })
			*into = append(*into, Quota{Name: name, Bytes: bytes, Line: uint64(n.Line)})
		}})
	}
	return fields
}

func parseLimit(name, text string) (uint64, error) {
	if text == "unlimited" {
		return 0, nil
	}

	size, isRate := strings.CutSuffix(text, "/s")
	bytes, err := units.ParseSize(size)
	switch valid := err == nil && bytes > 0; {
	case name == protocol.QuotaStorage && (!valid || isRate):
		return 0, fmt.Errorf("storage must be a size above 0 like 200GiB, not %.32q", text)
	case name != protocol.QuotaStorage && (!valid || !isRate):
		return 0, fmt.Errorf("%s must be a rate above 0 like 10MiB/s, or unlimited, not %.32q", name, text)
	}
	return bytes, nil
}

// addRate adds a rate quota. It refuses one that can never apply, because an earlier rule matches all its identities.
func (p *parser) addRate(q Quota, id identityPattern) {
	for _, r := range p.doc.quotas.rates {
		// Match takes the new pattern for an identity. A '*' would match its '>', although it covers less.
		if r.Name == q.Name && (r.identity.tail || !id.tail) && principal.Match(r.identity.text, id.text, nil) {
			p.problemAt(int(q.Line), "%s has no effect: %s in line %d matches first; move this rule above it", q.Name,
				r.Rule, r.Line)
			return
		}
	}
	p.doc.quotas.rates = append(p.doc.quotas.rates, rateRule{q, id})
}

// addStorage adds a storage quota, and indexes it by the first segment of its topics.
func (p *parser) addStorage(limit Quota, topics []topic.Pattern) {
	if limit.Bytes == 0 {
		p.problemAt(int(limit.Line), "storage: unlimited has no effect, because every quota that covers a topic applies")
		return
	}

	// Shorten the prefix until it has no wildcard and all patterns begin with it.
	q := &StorageQuota{Quota: limit, Prefix: topics[0].String(), topics: topics}
	for _, t := range topics {
		for strings.ContainsAny(q.Prefix, "*>") || !strings.HasPrefix(t.String(), q.Prefix) {
			q.Prefix = q.Prefix[:len(q.Prefix)-1]
		}
	}

	start, _, whole := strings.Cut(q.Prefix, ".")
	if !whole {
		start = ""
	}

	all := &p.doc.quotas
	all.storage = append(all.storage, q)
	all.byStart[start] = append(all.byStart[start], q)
}

// testQuota compares a quota of a test with the one that applies. Of several storage quotas, that is the smallest.
func (p *Policy) testQuota(t *testCase, want Quota) (TestFailure, bool) {
	got := p.Rate(want.Name, t.identity)
	for _, q := range p.StorageQuotas(nil, t.topic) {
		if want.Name == protocol.QuotaStorage && (got.Bytes == 0 || q.Bytes < got.Bytes) {
			got = q.Quota
		}
	}
	got.Name = want.Name
	return TestFailure{Line: int(want.Line), Identity: cmp.Or(t.identity, string(t.topic)), Test: want.String(),
		Quota: got}, got.Bytes == want.Bytes
}
