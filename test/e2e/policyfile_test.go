package e2e

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestEditsOfThePolicyFile(t *testing.T) {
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
	status := func() string { return w.step("waxwing cluster status --check" + asAdmin + "; echo exit $?") }
	inForce := func(text string) bool { return strings.Contains(w.step("waxwing policy show"+asAdmin), text) }

	w.write("policy.yaml", "bindings: [{identity: cn:admin, allow: [{verbs: [observe]}]}]\n")
	for _, said := range []string{w.step("waxwing config check waxwing.yaml"), runAndLog(func() {})} {
		if !strings.Contains(said, "no-admin.md") {
			t.Errorf("no warning of the missing admin in: %s", said)
		}
	}

	w.step("rm -r node; sed -i.old 's/observe/admin, observe/' policy.yaml")
	runAndLog(func() {})
	w.step("echo 'quotas: [{topics: first, storage: 1GiB}]' >>policy.yaml")
	runAndLog(func() {
		if !inForce("first") {
			t.Error("the edit is not in force after a restart")
		}

		w.step("sed -i.old 's/first/second/' policy.yaml")
		if err := w.broker.Signal(syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		poll.Until(t, "the edit to take effect", 50*time.Millisecond, time.Minute,
			poll.True(func() bool { return inForce("second") }))
	})

	// The Helm chart has this setting.
	w.step("cp waxwing.yaml usual.yaml; sed -i.old 's/policy.yaml/policy.yaml, reload: false/' waxwing.yaml")
	w.step("sed -i.old 's/second/third/' policy.yaml")
	runAndLog(func() {
		if said := status(); !inForce("second") || !strings.Contains(said, "exit 0") {
			t.Errorf("the edit is not ignored: %s", said)
		}
	})
	w.step("mv usual.yaml waxwing.yaml; mv policy.yaml.old policy.yaml")

	w.step("sed 's/observe/observe, backup/' policy.yaml >other.yaml")
	applyOther := func() { w.step("waxwing policy apply -f other.yaml" + asAdmin) }
	if log := runAndLog(applyOther) + runAndLog(func() {}); strings.Contains(log, "policy apply") {
		t.Errorf("a warning although the file is unchanged: %s", log)
	}

	w.step("echo 'auto_create: [{topics: edited}]' >>policy.yaml")
	runAndLog(func() {})
	log := runAndLog(func() {
		if said := status(); inForce("edited") || !strings.Contains(said, "policy.file") ||
			!strings.Contains(said, "exit 1") {
			t.Errorf("an edit of an outdated file is no problem: %s", said)
		}
		w.step("(cat policy.yaml; echo '# a copy') >copy.yaml; waxwing policy apply -f copy.yaml" + asAdmin)
		poll.Until(t, "the problem to end", 50*time.Millisecond, time.Minute,
			poll.True(func() bool { return strings.Contains(status(), "exit 0") }))
	})
	if !strings.Contains(log, "policy apply") {
		t.Errorf("no warning at the second start after the edit: %s", log)
	}

	// Nobody writes to this pipe, so a node that opened it would never serve.
	w.step("rm policy.yaml; mkfifo policy.yaml")
	runAndLog(func() {})
}

func TestWarningOfManageWithGroups(t *testing.T) {
	suite.Need(t, suite.Check)
	t.Parallel()

	w := newPageCommands(t)
	for rule, want := range map[string]bool{
		"allow: [{verbs: [consume, manage], topics: [orders], groups: [billing]}]": true,
		"allow: [{verbs: [consume, manage], topics: ['>'], groups: [billing]}]":    true,
		"allow: [{verbs: [consume, manage], topics: [a, b], groups: [b, a]}]":      false,
		"deny: [{verbs: [consume, manage], topics: [orders], groups: [billing]}]":  false,
	} {
		w.write("policy.yaml", "bindings: [{identity: cn:a, "+rule+"}]\n")
		said := w.step("waxwing policy check policy.yaml")
		if got := strings.Contains(said, "bindings[0]"); got != want {
			t.Errorf("%s: got %q, want a warning: %v", rule, said, want)
		}
	}
}

// Windows PowerShell 5 saves the output of a command as UTF-16.
func TestPolicyInUTF16IsReadBack(t *testing.T) {
	suite.Need(t, suite.Check)
	t.Parallel()

	const asAdmin = " --cert admin.crt --key admin.key --ca root.crt"
	const text = "bindings: [{identity: cn:admin, allow: [{verbs: [admin, observe]}]}]\n"
	w := withCompanyCA(t, "n1", "")
	w.write("waxwing.yaml", `{node: {id: n1, data_dir: node}, trust_domain: example.com, policy: {file: policy.yaml},
  tls: {cert: n1.crt, key: n1.key, ca: root.crt},
  identity: {rules: [{from: dns, match: "*.brokers.example.com", node: "*"}, {from: cn, match: "*"}]}}`)
	w.write("utf8.yaml", text)
	w.write("manifest.yaml", "policy: {file: policy.yaml}")
	w.step("iconv -f UTF-8 -t UTF-16 utf8.yaml >policy.yaml")
	w.serve()

	w.step("waxwing policy show" + asAdmin + " | cmp - utf8.yaml")
	w.step("waxwing policy diff -f policy.yaml" + asAdmin)
	w.step("waxwing apply --dry-run -f manifest.yaml" + asAdmin)
}
