package kubernetes

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
)

// block returns the first code block of docs/operations/kubernetes.md that has a text, without its prompts.
func block(t *testing.T, text string) string {
	t.Helper()
	return blockOf(t, "kubernetes.md", text)
}

// blockOf is block for any page in docs/operations.
func blockOf(t *testing.T, name, text string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/operations/" + name)
	for _, m := range regexp.MustCompile("(?s)```\\w*\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(m[1], text) {
			return strings.TrimSpace(strings.ReplaceAll("\n"+m[1], "\n$ ", "\n"))
		}
	}
	t.Fatalf("the page has no block with %q: %v", text, err)
	return ""
}

// connect saves the admin's certificate and publishes with it, as the page says. Later commands use that context.
func (c *cluster) connect() {
	c.run(strings.Replace(block(c.t, "port-forward"), " &\n",
		" >logs/forward 2>&1 &\nuntil grep -qs Forwarding logs/forward; do kill -0 $!; sleep 0.1; done\n", 1))
}

// TestChart follows docs/operations/kubernetes.md, while clients publish and consume.
func TestChart(t *testing.T) {
	c := startCluster(t, "0.0.1")
	if c == nil {
		return
	}
	c.run(`ln -s 0.0.1 dist; echo 'certificates: {hosts: ["*.mq.test"]}' >values.yaml`)
	c.checkValues()

	start := time.Now()
	c.run(block(t, "helm install"))
	c.connect()
	t.Logf("from helm install to the first acknowledged publish: %.0f s", time.Since(start).Seconds())
	c.run(`mkdir pki; for f in root.key roots.crt ca.crt ca.key ca.json; do
		kubectl get secret waxwing-root -o go-template="{{index .data \"$f\" | base64decode}}" >pki/$f; done
		chmod 600 pki/*; kubectl delete secret waxwing-root
		test -e /var/lib/kubelet/pods/$(kubectl get pod waxwing-0 -o jsonpath={.metadata.uid})/volumes/*/issuer/ca.key
		if grep -rlF "$(sed -n 3p pki/root.key)" /var/lib/kubelet/pods volumes; then exit 1; fi`)

	c.checkZones()

	l := c.startLoad()
	values := block(t, "clients: [orders]") + `
kafka: {enabled: true}
serviceMonitor: {enabled: true}
external: {enabled: true, type: NodePort, host: "{pod}.mq.test"}`
	l.step("upgrade", 3, "ln -sfn 0.0.2 dist; cat >values.yaml <<'END'\n"+values+"\nEND\n"+block(t, "helm upgrade"))
	c.checkOutsideClients()

	for range 2 { // the second time, the names have been members before
		l.step("grow", 5, "echo 'replicas: 5' >>values.yaml\n"+block(t, "helm upgrade"))
		l.step("shrink", 3, "sed -i /^replicas/d values.yaml\n"+block(t, "helm upgrade"))
	}
	for i := range 3 {
		l.step(fmt.Sprint("lose volume ", i), 3, strings.ReplaceAll(block(t, "delete pvc"), "-1", fmt.Sprint("-", i)))
	}
	l.step("new issuing CA", 3, "waxwing pki rotate pki\n"+block(t, "pki export")+"\n"+block(t, "rollout restart")+`
		kubectl logs job/renew-now | grep 'issuing .*client/orders'
		if kubectl auth can-i get secret/waxwing-root --as system:serviceaccount:default:waxwing-renew; then exit 1; fi`)
	l.check()

	c.run("kubectl delete pvc/data-waxwing-{1,2} pod/waxwing-{1,2}")
	l.step("recover", 3, block(t, "templates/repair.yaml"))
	l.check()
	c.checkOwnSecrets()
}

// checkValues lets the API server validate what needs other controllers to run, and Helm refuse mistakes.
func (c *cluster) checkValues() {
	const render = "helm template x dist/waxwing-0*.tgz "
	c.run("cat >archive.yaml <<'END'\n" + block(c.t, "waxwing-keys") + "\nEND")
	c.run(render + "-f archive.yaml --set-literal archive.url=s3://logs?endpoint=http://s3:9000 | grep 'port: 9000'")
	c.run(render + `-f archive.yaml --set 'archive.secret=,networkPolicy.egress[0].ports[0].port=8443' >egress.yaml
		grep '"port":8443' egress.yaml; grep 'port: 443' egress.yaml; grep fd00:ec2::23/128 egress.yaml`)
	c.run(render + `-f archive.yaml --set networkPolicy.defaultEgress=false >egress.yaml
		if grep 'port: 443' egress.yaml; then exit 1; fi`)
	for _, values := range []string{
		"--set certificates.source=cert-manager,certificates.issuerRef.name=ca,certificates.clients={a},replicas=7",
		"--set serviceMonitor.enabled=true,serviceMonitor.labels.release=p,networkPolicy.from[0].ipBlock.cidr=10.0.0.0/8",
		"--set external.enabled=true,kafka.enabled=true,image.pullSecrets={a} --set-literal external.host={pod}.mq.test",
		"-f archive.yaml --set repair.pod=x-0,repair.args={a},repair.secret=a --set-literal 'archive.ca=BEGIN CERTIFICATE'",
		"-f archive.yaml --set archive.secret=,encryption.secret=,encryption.keyCommand={a},serviceAccount.annotations.a=b",
		"-f archive.yaml --set restore.secret=a,restore.args={--at=-1h},service.annotations.a=b,commonLabels.a=b," +
			"extraEnvFrom[0].secretRef.name=a",
		// No Go module has the definition of a ClusterSPIFFEID.
		"--set certificates.source=spire,policy.roles.a.allow[0].verbs={observe} | " +
			`sed '/^# Source.*certificates.yaml/,/^---/d'`,
	} {
		c.run(render + values + " | kubectl apply --dry-run=server --warnings-as-errors -f -")
	}

	for values, want := range map[string]string{
		"archive.url=s3://logs":            "archive.recipients",
		"archive.keep=1d":                  "archive.recipients",
		"config.encryption.key_file=a":     "the chart sets config.encryption.key_file",
		"restore.secret=a":                 "archive.url",
		"restore.args={--at=-1h}":          "restore.secret",
		"extraEnv[0].name=WAXWING_NODE_ID": "the chart sets WAXWING_NODE_ID",
		"replicas=4":                       "replicas",
		"storage.sise=1Gi":                 "sise",
		"external.enabled=true":            "external.host",
		"certificates.source=cert-manager": "issuerRef",
		"config.cluster.join={a}":          "the chart sets config.cluster.join",
		"config.tls.cert=a":                "the chart sets config.tls.cert",
		"config.trust_domain=a":            "the chart sets config.trust_domain",

		"certificates.source=secrets,certificates.namespaces={shop}": "certificates.namespaces needs",
	} {
		if out, err := c.try(render + "--set " + values); err == nil || !strings.Contains(out, want) {
			c.t.Errorf("%s: want an error with %q, got %v: %.300s", values, want, err, out)
		}
	}
}

// checkZones requires that the nodes have the zone of their machine, unless the values name another source.
func (c *cluster) checkZones() {
	// A node that has only just started may not answer in time.
	c.await("the zones of all nodes", func() error {
		out, err := c.try("waxwing cluster status")
		if err != nil || strings.Count(out, "zone-a") != 3 {
			return fmt.Errorf("%v: %s", err, out)
		}
		return nil
	})

	const render = "helm template x dist/waxwing-0*.tgz -s templates/statefulset.yaml "
	c.run("cat >zone.yaml <<'END'\n" + block(c.t, "WAXWING_NODE_ZONE") + "\nEND")
	c.run(render + `-f zone.yaml >zoned.yaml
		test "$(grep -c WAXWING_NODE_ZONE zoned.yaml)" = 1
		kubectl apply --dry-run=server --warnings-as-errors -f zoned.yaml`)
	c.run(render + `--set config.node.zone=a >zoned.yaml
		if grep WAXWING_NODE_ZONE zoned.yaml; then exit 1; fi`)
}

// checkOutsideClients uses the Secrets and the policy of the upgrade, through the port of each node.
func (c *cluster) checkOutsideClients() {
	c.run(`set -x; umask 077; for client in orders prometheus; do for f in crt key; do
		kubectl get secret waxwing-client-$client -o jsonpath="{.data.tls\.$f}" | base64 -d >$client.$f; done; done
		for i in 0 1 2; do
			waxwing pub orders.eu $i -s waxwing-$i.mq.test:3042$i --cert orders.crt --key orders.key
			curl -fsS --cacert ca.crt --cert prometheus.crt --key prometheus.key -o metrics \
				https://waxwing-$i.mq.test:3043$i/metrics
			grep 'waxwing_build_info.*0\.0\.2' metrics
		done
		test "$(timeout 2m kcat -b waxwing-1.mq.test:30441 -X security.protocol=ssl -X ssl.ca.location=ca.crt \
			-X ssl.certificate.location=tls.crt -X ssl.key.location=tls.key -C -t orders.eu -e -q | xargs)" = "0 1 2"`)
}

// checkOwnSecrets runs a second release from Secrets that the operator has made.
func (c *cluster) checkOwnSecrets() {
	c.run(`set -x; waxwing pki init own --trust-domain own.test
		secret() { kubectl create secret generic $2 --from-file=tls.crt=own/$1.crt,tls.key=own/$1.key,ca.crt=own/roots.crt; }
		for pod in own-waxwing-{0,1,2}; do
			waxwing cert issue $pod --pki own --role broker --dns own-waxwing.default.svc -o own; secret $pod $pod-tls
		done
		waxwing cert issue admin --pki own -o own; secret admin own-waxwing-client-admin
		for verb in install upgrade; do helm $verb own dist/waxwing-0*.tgz --wait \
			--set certificates.source=secrets,trustDomain=own.test,policy.auto_create[0].topics=$verb; done
		waxwing pub upgrade hello -s $(kubectl get service own-waxwing -o jsonpath={.spec.clusterIP}):7420 \
			--server-name own-waxwing.default.svc --cert own/admin.crt --key own/admin.key --ca own/roots.crt`)
}
