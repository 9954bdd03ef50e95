package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestWarningsAboutThePolicyFile(t *testing.T) {
	suite.Need(t, suite.Check)
	t.Parallel()

	const asAdmin = " --cert admin.crt --key admin.key --ca root.crt"
	w := withCompanyCA(t, "n1", "")
	w.write("waxwing.yaml", `{node: {id: n1, data_dir: node}, trust_domain: example.com, policy: {file: policy.yaml},
  tls: {cert: n1.crt, key: n1.key, ca: root.crt},
  identity: {rules: [{from: dns, match: "*.brokers.example.com", node: "*"}, {from: cn, match: "*"}]}}`)

	// runAndLog lets the node run during some lines, and returns its log.
	runAndLog := func(during func()) string {
		w.serve()
		during()
		if err := w.broker.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		return w.broker.Log()
	}
	statusWarns := func() bool { return strings.Contains(w.step("waxwing cluster status"+asAdmin), "policy apply") }

	w.write("policy.yaml", "bindings: [{identity: cn:admin, allow: [{verbs: [observe]}]}]\n")
	for _, said := range []string{w.step("waxwing config check waxwing.yaml"), runAndLog(func() {})} {
		if !strings.Contains(said, "no-admin.md") {
			t.Errorf("no warning of the missing admin in: %s", said)
		}
	}

	w.step("rm -r node; sed -i.old 's/observe/admin, observe/' policy.yaml")
	w.step("sed 's/observe/observe, backup/' policy.yaml >other.yaml")
	applyOther := func() { w.step("waxwing policy apply -f other.yaml" + asAdmin) }
	if log := runAndLog(applyOther) + runAndLog(func() {}); strings.Contains(log, "policy apply") {
		t.Errorf("a warning although the file is unchanged: %s", log)
	}

	w.step("echo 'auto_create: [{topics: edited}]' >>policy.yaml")
	runAndLog(func() {})
	log := runAndLog(func() {
		if !statusWarns() {
			t.Error("the status does not warn of the edit")
		}
		w.step("(cat policy.yaml; echo '# a copy') >copy.yaml; waxwing policy apply -f copy.yaml" + asAdmin)
		poll.Until(t, "the warning to end", 50*time.Millisecond, time.Minute,
			poll.True(func() bool { return !statusWarns() }))
	})
	if !strings.Contains(log, "policy apply") {
		t.Errorf("no warning at the second start after the edit: %s", log)
	}

	// Nobody writes to this pipe, so a node that opened it would never serve.
	w.step("rm policy.yaml; mkfifo policy.yaml")
	runAndLog(func() {})
}
