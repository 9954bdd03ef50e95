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
	c := startFirstOfTwo(t)
	c.follow(severalClustersPage, "Start the second cluster")
	c.applyFiles()
	c.follow(severalClustersPage, "Enroll clients")

	c.checkTopicsAreDivided()
	c.checkWrongCluster()
	c.checkRevokedIdentity()
	c.checkCAsAreSeparate()
}

// TestClustersThatShareACA follows the page's last section.
func TestClustersThatShareACA(t *testing.T) {
	c := startFirstOfTwo(t)
	c.startSecondUnderTheSameCA()

	c.checkRenewalAfterRevocation()
	c.checkDescendants()
	c.checkForeignNode()
	c.replaceCA()
}

func startFirstOfTwo(t *testing.T) twoClusters {
	suite.Need(t, suite.Full)
	t.Parallel()

	c := twoClusters{newMachines(t, 6)}
	c.startCluster("cluster init", "cluster init --shared-name shop.example.org")
	c.allowAll()
	return c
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

func (c twoClusters) startSecondUnderTheSameCA() {
	c.admin.sh(`mkdir cluster/logs
		for i in 4 5 6; do
			waxwing cluster add-host cluster/logs n$i.example.org --id node-10$i --pki cluster/pki --alone -q
		done
		echo "cluster: {bootstrap_expect: 3, join: [node-104@n4.example.org:7421, node-105@n5.example.org:7421," \
			"node-106@n6.example.org:7421]}" | tee -a cluster/logs/hosts/*/waxwing.yaml
		for host in $(ls cluster/logs/hosts); do
			scp -r cluster/logs/hosts/$host/* root@$host:/etc/waxwing
			ssh root@$host 'chown -R waxwing: /etc/waxwing/tls && systemctl enable --now waxwing'
		done

		admin="--renew --cert cluster/admin/admin.crt --key cluster/admin/admin.key --ca cluster/admin/roots.crt"
		waxwing context add logs -s n4.example.org,n5.example.org,n6.example.org $admin
		waxwing context add shop -s n1.example.org,n2.example.org,n3.example.org $admin`)

	c.admin.await("waxwing cluster status --context logs --check")
	c.admin.sh("waxwing policy apply --context logs -f cluster/admin/policy.yaml -y")
}

func (c twoClusters) applyFiles() {
	c.admin.sh("mkdir config; cp cluster/admin/policy.yaml config")
	for file, topic := range map[string]string{"config/shop.yaml": "orders:", "config/logs.yaml": "logs.web:"} {
		text := blockWith(c.t, severalClustersPage, topic).text
		c.check(os.WriteFile(c.path(file), []byte(text), 0o600))
	}

	c.follow(severalClustersPage, "Apply one policy to both clusters")
	c.admin.await("waxwing apply --context shop -f config/shop.yaml --prune --dry-run")
	c.admin.await("waxwing apply --context logs -f config/logs.yaml --prune --dry-run")
}

func (c twoClusters) checkTopicsAreDivided() {
	c.admin.sh(commandOf("orders-shop", "shop") + "pub orders in-shop")
	c.admin.sh(commandOf("orders-logs", "logs") + "pub logs.web in-logs")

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

	// Exported variables do not redirect a command that names its context.
	c.find(`n4.example.org`, c.admin.sh("WAXWING_SERVER=n1.example.org waxwing cluster members --context logs"))

	// With auto_create, the wrong cluster takes the record.
	c.admin.sh(`(cat config/policy.yaml; echo 'auto_create: [{topics: orders}]') >careless.yaml
		waxwing policy apply --context logs -f careless.yaml -y`)
	c.admin.await("waxwing pub orders lost --context logs")
	c.find("delete topic orders", c.admin.sh("waxwing apply --context logs -f config/logs.yaml --prune -y"))
}

func (c twoClusters) checkRevokedIdentity() {
	lines := sectionOf(c.t, severalClustersPage, "Revoke in each cluster")

	c.operate(lines[0])
	c.awaitRevoked("orders-shop", "shop")
	c.admin.sh(commandOf("orders-logs", "logs") + "cert renew")
	c.admin.sh(commandOf("orders-logs", "logs") + "pub logs.web still-open")

	c.operate(lines[1])
	c.awaitRevoked("orders-logs", "logs")
	c.wantFailure(commandOf("orders-logs", "logs")+"cert renew", "revoked")
}

// checkCAsAreSeparate takes a new admin of shop to logs.
func (c twoClusters) checkCAsAreSeparate() {
	c.enrol("admin")
	c.admin.sh(commandOf("admin", "shop") + "policy show")
	c.wantFailure(commandOf("admin", "logs")+"policy show", "does not trust the CA")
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

	// Both lists have the child now, but neither has the grandchild.
	c.admin.sh("waxwing cert revoke child/tls.crt --keep-descendants --context logs")
	c.admin.sh(commandOf("grandchild", "logs") + "policy show")

	for before, after := "", "?"; before != after; {
		c.follow(severalClustersPage, "Respond to a compromise", "TIME", "1h")
		before, after = after, c.admin.sh("cat serials")
	}

	c.awaitRevoked("grandchild", "logs")
	c.awaitRevoked("grandchild", "shop")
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
	c.hosts[3].awaitLog("node node-1 is not a member of the cluster")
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

	c.follow(runbook, "Step 1, create the new CA")
	for _, step := range []string{"Step 2, update the nodes", "Step 3, wait for clients to switch"} {
		for _, cluster := range clusters {
			c.operate("export WAXWING_CONTEXT=" + cluster)
			c.follow(runbook, step)
		}
	}

	for _, cluster := range clusters {
		c.admin.sh(commandOf("old", cluster) + "whoami")
	}

	c.follow(severalClustersPage, "Rotate a shared CA")
	for _, cluster := range clusters {
		c.admin.await("waxwing cluster status --check --context " + cluster)
		c.wantFailure(commandOf("old", cluster)+"whoami", "refused")
	}

	// Without the copy, one cluster would have kept the old CA.
	c.wantFailure("waxwing pki retire cluster/pki --context logs", "the directory contains no CA")
}
