package kubernetes

import (
	"fmt"
	"testing"
)

// TestCertManager runs the chart with certificates from cert-manager's controllers, as docs/operations/kubernetes.md
// says. Under load, the nodes take over renewed certificates without a restart, and the cluster grows and shrinks.
func TestCertManager(t *testing.T) {
	c := startCluster(t)
	if c == nil {
		return
	}

	c.run("cert-manager >logs/cert-manager.log 2>&1 </dev/null &")
	c.run("kubectl apply -f - <<'END'\n" + block(t, "kind: Issuer") + "\nEND")
	c.run("ln -s 0.0.2 dist; cat >values.yaml <<'END'\n" + block(t, "source: cert-manager") + "\nEND")
	c.run(block(t, "helm install"))
	c.connect()
	l := c.startLoad()

	// cert-manager answers the loss of a Secret as it does a certificate's age: with a new key and a new certificate.
	const pods = "kubectl get pods -l app.kubernetes.io/component=broker " +
		"-o jsonpath={..metadata.uid}{..containerStatuses..restartCount}"
	before := c.run(pods)
	l.step("renew", 3, `kubectl delete secret waxwing-{0,1,2}-tls
		kubectl wait certificate waxwing-{0,1,2}-tls --for jsonpath={.status.revision}=2 --timeout 5m`)
	for i := range 3 {
		c.awaitCertificate(fmt.Sprint("waxwing-", i))
	}
	if after := c.run(pods); after != before {
		t.Errorf("the renewal has restarted a node: the pods were %s, and are %s", before, after)
	}

	l.step("grow", 5, "echo 'replicas: 5' >>values.yaml\n"+block(t, "helm upgrade"))
	l.step("shrink", 3, "sed -i /^replicas/d values.yaml\n"+block(t, "helm upgrade"))
	l.check()
}

// awaitCertificate waits until a node shows its clients the certificate that is in its Secret now.
func (c *cluster) awaitCertificate(pod string) {
	address := c.address("pod/"+pod, ".status.podIP")
	want := c.run(`kubectl get secret ` + pod + `-tls -o go-template='{{index .data "tls.crt" | base64decode}}' |
		openssl x509 -noout -serial`)

	c.await("the new certificate of "+pod, func() error {
		got, _ := c.try("openssl s_client -connect " + address + ` -alpn waxwing/1 -cert tls.crt -key tls.key \
			</dev/null 2>/dev/null | openssl x509 -noout -serial`)
		if got != want {
			return fmt.Errorf("it shows %q, want %q", got, want)
		}
		return nil
	})
}
