package policy_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// storedVerdicts has a line for each drawn document: what 5971154b decided with it, or "refused".
const storedVerdicts = "testdata/stored-verdicts.txt"

var recordVerdicts = flag.Bool("record-verdicts", false, "write "+storedVerdicts+", unless it exists")

// A node denies everything if its stored policy does not compile. So Compile must accept each document that it ever
// accepted, however odd, and decide the same with it. New checks belong where a new document is applied.
func TestStoredPoliciesKeepTheirMeaning(t *testing.T) {
	const documents = 500
	var texts, got []string
	for seed := range uint64(documents) {
		text := drawDocument(t, rand.New(rand.NewPCG(seed, 0)))
		texts = append(texts, text)
		got = append(got, verdict(text))
	}

	recorded, err := os.ReadFile(storedVerdicts)
	if os.IsNotExist(err) && *recordVerdicts {
		recorded = []byte(strings.Join(got, "\n") + "\n")
		err = os.WriteFile(storedVerdicts, recorded, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}

	accepted := 0
	for i, want := range strings.Fields(string(recorded)) {
		if want == "refused" {
			continue
		}
		accepted++
		if got[i] != want {
			t.Errorf("document %d: got the verdict %s, want %s:\n%s", i, got[i], want, texts[i])
		}
	}
	if accepted < documents/4 {
		t.Errorf("only %d of %d documents were accepted, which covers too little", accepted, documents)
	}
}

// verdict returns a checksum of a document's decisions, or "refused".
func verdict(document string) string {
	p, err := policy.Compile([]byte(document), 1)
	if err != nil {
		return "refused"
	}

	var decisions []byte
	for _, identity := range []string{"spiffe://td/client/a", "spiffe://td/ns/a/sa/b", "email:a.b@td", "dns:a.td"} {
		subject := p.For(identity)
		for verb := policy.Publish; verb <= policy.Import; verb++ {
			decisions = fmt.Append(decisions, subject.Has(verb).Allow)
			for _, name := range []topic.Name{"a", "b", "a.b", "a.a", "a.b.c", "b.a"} {
				decisions = fmt.Append(decisions, subject.Decide(verb, name).Allow, subject.DecideOnGroup(verb, name).Allow)
			}
		}
	}
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE(decisions))
}

// drawDocument returns a policy whose parts need not make sense together. JSON is a subset of YAML. Any change of the
// draws invalidates the recorded verdicts.
func drawDocument(t *testing.T, random *rand.Rand) string {
	type object = map[string]any
	one := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	some := func(choices ...string) []string { return []string{one(choices...), one(choices...)}[:1+random.IntN(2)] }
	patterns := []string{">", "*", "a", "b", "a.>", "a.*", "*.b", "a.b", "*.*.>", strings.Repeat("*.", 100) + "a"}

	rules := func(patterns ...string) []object {
		onTopics := object{"verbs": some("publish", "subscribe", "consume", "manage", "describe", "import"),
			"topics": some(patterns...)}
		onGroups := object{"verbs": append(some("manage", "publish", "describe"), "consume"),
			"topics": some(patterns...), "groups": some(patterns...)}
		onCluster := object{"verbs": some("admin", "observe", "backup")}
		onTransactions := object{"verbs": []string{"transact"}, "transactional_ids": some(patterns...)}
		all := []object{onTopics, onGroups, onCluster, onTransactions}
		random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		return all[:1+random.IntN(len(all))]
	}

	document := object{
		"roles": object{"used": object{"allow": rules(patterns...)}, "unused": object{"deny": rules(patterns...)}},
		"bindings": []object{
			{"identity": one("spiffe://td/client/a", "spiffe://td/client/*", "spiffe://other/client/a", "dns:*.td"),
				"roles": []string{"used"}, one("allow", "deny"): rules(patterns...)},
			{"identity": one("spiffe://td/client/{name}", "spiffe://td/ns/{name}/sa/*", "email:{name}@td"),
				"allow": rules(">", "{name}", "{name}.>", "a.{name}"), "deny": rules("b", "{name}.b", "b.{name}")},
		},
		"auto_create": []object{{"topics": one(patterns...), one("queue", "compact"): true}},
		"quotas": []object{{"topics": one(patterns...), "storage": one("1MiB", "1TiB")},
			{"identity": "spiffe://td/client/*", one("publish", "read"): one("1KiB/s", "1GiB/s")}},
		"tests": []object{{"identity": "spiffe://td/client/a",
			one("can", "cannot"): some("admin", "publish a", "subscribe a.>", "publish a.>")}},
		"oidc": []object{{"issuer": "https://issuer.example", "audience": "td", "claims": object{"sub": some("a", "b")},
			"identity": one("spiffe://td/ns/a/sa/b", "spiffe://td/ci/job"), "lifetime": one("15m", "24h")}},
	}
	for _, section := range []string{"auto_create", "quotas", "tests", "oidc"} {
		if random.IntN(2) == 0 {
			delete(document, section)
		}
	}

	text, err := json.Marshal(document)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
