package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const severalClustersPage = "docs/operations/several-clusters.md"

// twoClusters has the page's cluster shop on the first three hosts, and its cluster logs on the other three.
type twoClusters struct {
	*machines
}

// TestSeveralClustersPage follows the page on six hosts, and makes the mistakes that it warns of.
func TestSeveralClustersPage(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()

	c := twoClusters{newMachines(t, 6)}
	c.startCluster("cluster init", "cluster init --shared-name shop.example.org")
	c.allowAll()

	c.startSecond()
	c.applyFiles()

	c.checkTopicsAreDivided()
	c.checkWrongCluster()
	c.checkRevokedIdentity()
	c.checkRenewalAfterRevocation()
	c.checkDescendants()
	c.checkForeignNode()

	c.replaceCA()
}

// commandOf returns the beginning of a command with the certificate in a folder, at one of the clusters.
func commandOf(dir, cluster string) string {
	return fmt.Sprintf("waxwing --context %s --cert %s/tls.crt --key %[2]s/tls.key ", cluster, dir)
}

// wantFailure runs a command that must fail with a text.
func (c twoClusters) wantFailure(command, text string) {
	c.t.Helper()
	out, err := c.admin.try("exec 2>&1; " + command)
	if err == nil || !strings.Contains(out, text) {
		c.t.Fatalf("%s: got %q and error %v, want a failure with %q", command, out, err, text)
	}
}

// awaitRevoked waits until a cluster refuses a certificate. A follower learns of a revocation a moment later.
func (c twoClusters) awaitRevoked(dir, cluster string) {
	c.t.Helper()
	c.admin.await(commandOf(dir, cluster) + "whoami 2>&1 | grep 'refused (revoked)'")
}

func (c twoClusters) startSecond() {
	c.enrol("former")
	c.admin.sh("waxwing cert revoke former/tls.crt")

	printed := c.follow(severalClustersPage, "Start the second cluster")

	// The new cluster knows no earlier revocation.
	c.admin.await(commandOf("former", "logs") + "whoami")
	c.repeatRevocations(printed[len(printed)-1])
	c.awaitRevoked("former", "logs")

	// The nodes get neither the shared name nor, later, an ID of the first cluster.
	certificate := c.hosts[3].sh("waxwing cert inspect /etc/waxwing/tls/node-104.crt")
	c.find(`(?m)^dns\tn4.example.org$`, certificate)
	c.find("node-107", c.admin.sh("waxwing cluster add-host cluster/logs n7.example.org --pki cluster/pki --context logs"))
}

// repeatRevocations runs the page's command for each serial number in the output of `revoke ls`.
func (c twoClusters) repeatRevocations(list string) {
	command := blockWith(c.t, severalClustersPage, "--serial").script()[0]
	for line := range strings.Lines(list) {
		fields := strings.Split(line, "\t")
		if fields[0] == "serial" {
			c.operate(strings.NewReplacer("SERIAL", fields[1], "ISSUER", fields[2]).Replace(command))
		}
	}
}

func (c twoClusters) applyFiles() {
	c.admin.sh("mkdir config; cp cluster/admin/policy.yaml config")
	for file, topic := range map[string]string{"config/shop.yaml": "orders:", "config/logs.yaml": "logs.web:"} {
		text := blockWith(c.t, severalClustersPage, topic).text
		c.check(os.WriteFile(c.path(file), []byte(text), 0o600))
	}

	c.follow(severalClustersPage, "One policy, and a file for each cluster")
	c.admin.await("waxwing apply --context shop -f config/shop.yaml --prune --dry-run")
	c.admin.await("waxwing apply --context logs -f config/logs.yaml --prune --dry-run")
}

func (c twoClusters) checkTopicsAreDivided() {
	// A token works in one cluster, and its certificate in both.
	token := c.admin.sh("waxwing token create --context shop --identity orders")
	c.wantFailure("waxwing cert enroll --context logs --dir orders --token "+token, "the token is unknown")
	c.admin.sh("waxwing cert enroll --context shop --dir orders --token " + token)
	c.admin.sh(commandOf("orders", "shop") + "pub orders in-shop")
	c.admin.sh(commandOf("orders", "logs") + "pub logs.web in-logs")

	const missing = "topic logs.web does not exist"
	c.wantFailure("waxwing group create both --context shop --topic orders --topic logs.web", missing)
	c.wantFailure(`printf '{"topic":"%s","body":"atomic"}\n' orders logs.web | waxwing pub --context shop --atomic -f -`,
		missing)

	// A wildcard, and a group with the same name, get only the record of their own cluster.
	c.admin.sh("waxwing group create billing --context logs --topic '>'")
	for _, cluster := range []string{"shop", "logs"} {
		for _, source := range []string{"-g billing", "'>' --from earliest"} {
			got := c.admin.await("waxwing sub " + source + " --stop-at-end -o raw --context " + cluster)
			c.find("^in-"+cluster+"$", got)
		}
	}
}

func (c twoClusters) checkWrongCluster() {
	c.wantFailure("waxwing pub orders lost --context logs", "not_found")
	c.wantFailure("waxwing apply --context shop -f config/logs.yaml --prune -y", "orders, which is protected")
	c.find(`(?m)^node-1\t`, c.admin.sh("WAXWING_SERVER=n1.example.org waxwing cluster members --context logs"))

	// With addresses of both clusters, a client can end up at either.
	c.admin.await("waxwing topic ls -s n1.example.org,n4.example.org | grep orders")
	c.admin.await("waxwing topic ls -s n4.example.org,n1.example.org | grep logs.web")

	// With auto_create, the wrong cluster takes the record.
	c.admin.sh(`(cat config/policy.yaml; echo 'auto_create: [{topics: orders}]') >careless.yaml
		waxwing policy apply --context logs -f careless.yaml -y`)
	c.admin.await("waxwing pub orders lost --context logs")
	c.find("delete topic orders", c.admin.sh("waxwing apply --context logs -f config/logs.yaml --prune -y"))
}

func (c twoClusters) checkRevokedIdentity() {
	lines := sectionOf(c.t, severalClustersPage, "Revoke in each cluster")

	c.operate(lines[0])
	c.awaitRevoked("orders", "shop")
	c.admin.sh(commandOf("orders", "logs") + "cert renew")
	c.admin.sh(commandOf("orders", "logs") + "pub logs.web still-open")

	c.operate(lines[1])
	c.awaitRevoked("orders", "logs")
	c.wantFailure(commandOf("orders", "logs")+"cert renew", "revoked")
}

// checkRenewalAfterRevocation lets a thief renew at the cluster that has not revoked the key.
func (c twoClusters) checkRenewalAfterRevocation() {
	c.admin.sh(`token=$(waxwing token create --context logs --identity thief)
		waxwing cert enroll --context logs --dir thief --token "$token"
		cp thief/tls.crt stolen.crt`)
	key := c.find(`spki_sha256\t(\w+)`, c.admin.sh("waxwing cert inspect stolen.crt"))

	c.admin.sh("waxwing revoke add --context shop --spki " + key)
	c.awaitRevoked("thief", "shop")
	c.admin.sh(commandOf("thief", "logs") + "cert renew")
	c.admin.sh(commandOf("thief", "shop") + "whoami")

	// Unlike its key, the old certificate stands for all renewals.
	for _, cluster := range []string{"shop", "logs"} {
		c.admin.sh("waxwing cert revoke stolen.crt --context " + cluster)
		c.awaitRevoked("thief", cluster)
	}
}

// checkDescendants lets a stolen admin of one cluster create an admin that works in the other.
func (c twoClusters) checkDescendants() {
	c.enrol("alice")
	token := c.admin.sh(commandOf("alice", "shop") + "token create --identity admin")
	c.admin.sh("waxwing cert enroll --context shop --dir child --token " + token)
	token = c.admin.sh(commandOf("child", "logs") + "token create --identity admin")
	c.admin.sh("waxwing cert enroll --context logs --dir grandchild --token " + token)

	c.admin.sh("waxwing cert revoke alice/tls.crt --descendants --context shop")
	c.admin.sh("waxwing cert revoke alice/tls.crt --descendants --context logs")
	c.awaitRevoked("child", "shop")
	c.awaitRevoked("alice", "logs")
	c.admin.sh(commandOf("child", "logs") + "policy show")

	c.repeatRevocations(c.admin.sh("waxwing revoke ls --context shop | grep descends"))
	c.awaitRevoked("child", "logs")
	c.awaitRevoked("grandchild", "logs")

	// That has found a certificate which shop still accepts, so the page asks for both directions.
	c.admin.sh(commandOf("grandchild", "shop") + "policy show")
}

// checkForeignNode takes the certificate of a node of shop to logs.
func (c twoClusters) checkForeignNode() {
	c.admin.sh(`cp -r cluster/hosts/n1.example.org/tls foreign
		cat >foreign.yaml <<E
node: {id: node-1, data_dir: /run/foreign}
trust_domain: example.org
tls: {cert: foreign/node-1.crt, key: foreign/node-1.key, ca: foreign/roots.crt}
cluster: {join: [node-1@n1.example.org:7421, node-104@n4.example.org:7421]}
E`)

	pid := c.admin.sh("waxwing serve -c foreign.yaml >>/run/log 2>&1 & echo $!")
	c.hosts[3].awaitLog("node node-1 is no member of the cluster")
	c.admin.sh("kill " + pid)

	// The node cannot join, but it can renew until this cluster revokes it.
	const renew = "waxwing cert renew foreign/node-1.crt --context logs"
	c.admin.sh(renew)
	c.admin.sh("waxwing revoke add --context logs --identity spiffe://example.org/broker/node-1")
	c.admin.await(renew + " 2>&1 | grep revoked")
}

func (c twoClusters) replaceCA() {
	const runbook = "docs/runbooks/change-root.md"
	clusters := []string{"shop", "logs"}
	c.admin.sh("waxwing cert issue tls --pki cluster/pki -o old")

	c.follow(runbook, "1. Create the new CA")
	for _, step := range []string{"2. Give it to the nodes", "3. Wait until nobody uses the old CA"} {
		for _, cluster := range clusters {
			c.operate("export WAXWING_CONTEXT=" + cluster)
			c.follow(runbook, step)
		}
	}

	for _, cluster := range clusters {
		c.admin.sh(commandOf("old", cluster) + "whoami")
	}

	c.follow(severalClustersPage, "Replace the CA")
	for _, cluster := range clusters {
		c.admin.await("waxwing cluster status --check --context " + cluster)
		c.wantFailure(commandOf("old", cluster)+"whoami", "refused")
	}

	// Without the copy, one cluster would have kept the old CA.
	c.wantFailure("waxwing pki retire cluster/pki --context logs", "the folder has no CA")
}
