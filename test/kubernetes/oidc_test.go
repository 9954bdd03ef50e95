package kubernetes

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

const oidcPage = "oidc.md"

// TestPodsNeedNoSecret follows docs/operations/oidc.md. Three replicas in another namespace publish and consume through
// all that can happen to their certificates: one in Go with the sidecar, one in Go without it, and one in Python.
func TestPodsNeedNoSecret(t *testing.T) {
	c := startCluster(t, "workers")
	if c == nil {
		return
	}

	c.installForShop()
	c.deployReplicas()
	c.awaitWork("the start")
	c.logStartTimes()

	c.run("kubectl -n shop rollout restart deployment; kubectl -n shop rollout status deployment --timeout 5m")
	c.awaitWork("a rollout")

	// The certificates last a minute, so each pod must get one while the keys cannot be fetched.
	c.awaitExpiry()
	c.run("pkill -STOP -x kube-apiserver")
	c.awaitExpiry()
	c.run("pkill -CONT -x kube-apiserver")
	c.awaitWork("two expiries and an outage of the API server")

	leader := strings.TrimSpace(c.run("waxwing cluster status -o json | jq -r .leader"))
	c.run(`for pid in $(pgrep -f '^/waxwing serve'); do
		if grep -qzx POD=` + leader + ` /proc/$pid/environ; then kill -KILL $pid; exit; fi; done; exit 1`)
	c.awaitWork("a killed leader")

	c.changeRoot()
	c.awaitExpiry()
	c.awaitWork("a change of the root")

	c.run(`test -z "$(kubectl -n shop get secrets -o name)"`)
	c.attack()
}

// installForShop installs the chart with the page's values. A rule of the test's own comes first for the service
// orders, and shortens its certificates.
func (c *cluster) installForShop() {
	values := blockOf(c.t, oidcPage, "namespaces: [shop]") + `
  oidc:
    - issuer: kubernetes
      audience: waxwing.default.svc
      claims: {sub: ["system:serviceaccount:shop:orders"]}
      identity: spiffe://cluster.local/ns/shop/sa/orders
      lifetime: 1m
networkPolicy: {from: [{ipBlock: {cidr: 192.0.2.0/24}}]}`

	c.run("kubectl create namespace shop; kubectl create namespace lab")
	c.run("ln -s 0.0.2 dist; cat >values.yaml <<'END'\n" + values + "\nEND")
	c.run(block(c.t, "helm install"))
	c.connect()

	// This Kubernetes enforces no NetworkPolicy, so the test can only read it.
	c.run(`kubectl get networkpolicy waxwing -o yaml >network.yaml
		grep 'kubernetes.io/metadata.name: shop' network.yaml; grep 'port: 6443' network.yaml`)

	// Forwarding a port needs the API server, and the pod that it has chosen.
	c.run("waxwing context add direct --server-name waxwing.default.svc --cert tls.crt --key tls.key --ca ca.crt -s " +
		c.address("service/waxwing", ".spec.clusterIP"))
	c.run(`waxwing topic create shop.orders.jobs; waxwing topic create shop.orders.done
		waxwing group create shop.orders.workers --topic shop.orders.jobs`)
}

// deployReplicas applies the page's Deployment three times. No registry has the programs, so they come from the host.
func (c *cluster) deployReplicas() {
	manifest := strings.NewReplacer("VERSION", "0.0.2", "registry.example.org/orders", "localhost/pause:1").
		Replace(blockOf(c.t, oidcPage, "kind: Deployment"))
	c.run("cat >orders.yaml <<'END'\n" + manifest + "\nEND")

	c.run(`deploy() { # deploy NAME JQ-FILTER
		kubectl create --dry-run=client -o json -f orders.yaml | jq --arg name $1 --arg dir $PWD '
			def host(name; from; to): .volumes += [{name: name, hostPath: {path: from}}] |
				.containers[0].volumeMounts += [{name: name, mountPath: to}];
			if .kind != "Deployment" then . else
				.metadata.name = $name | .spec.selector.matchLabels.app = $name | .spec.template.metadata.labels.app = $name |
				.spec.template.spec |= (host("workers"; $dir + "/workers"; "/workers") | '"$2"')
			end' | kubectl apply -f -
	}
	deploy sidecar '.containers[0].command = ["/workers/worker"]'
	deploy library 'del(.initContainers, .containers[0].env) | .containers[0].command = ["/workers/worker"] |
		.containers[0].volumeMounts += [{name: "login", mountPath: "/login"}]'
	deploy python 'host("usr"; "/usr"; "/usr") | host("lib"; "/lib/"; "/lib") | host("lib64"; "/lib64/"; "/lib64") |
		host("python"; "'"$(python3 -c 'import sys; print(sys.base_prefix)')"'"; "/python") |
		.containers[0].env += [{name: "LD_LIBRARY_PATH", value: "/python/lib"}] |
		.containers[0].command = ["/python/bin/python3", "/workers/worker.py"]'
	kubectl -n shop rollout status deployment --timeout 5m`)
}

// awaitWork waits until each of the three present pods has published a new job that was consumed, and has consumed one.
// None of their containers may ever have ended.
func (c *cluster) awaitWork(after string) {
	c.t.Helper()
	const read = "waxwing sub shop.orders.done --from earliest --stop-at-end -o raw"
	const count = " | wc -l"
	var before string

	c.await("the work of all replicas after "+after, func() error {
		var err error
		if before == "" {
			if before, err = c.try(read + " 2>/dev/null" + count); err != nil {
				before = ""
				return err
			}
		}

		out, err := c.try(read + ` | tail -n +$((` + strings.TrimSpace(before) + ` + 1)) >new
			pods=$(kubectl -n shop get pods -o jsonpath={.items[*].metadata.name}); echo $pods
			test $(wc -w <<<"$pods") = 3
			for pod in $pods; do grep -q "^$pod " new; grep -q " $pod/" new; done`)
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})

	if restarts := c.run("kubectl -n shop get pods -o jsonpath={..restartCount}"); strings.Trim(restarts, "0 ") != "" {
		c.t.Fatalf("after %s, the containers have restarted %s times", after, restarts)
	}
	c.t.Logf("all replicas work after %s", after)
}

// logStartTimes shows how long after the start of its first container each pod has published.
func (c *cluster) logStartTimes() {
	c.t.Log("seconds from the start of a pod's first container to its first record:\n" +
		c.run(`waxwing sub shop.orders.jobs --from earliest --stop-at-end -o json >jobs.json
		for pod in $(kubectl -n shop get pods -o jsonpath={.items[*].metadata.name}); do
			began=$(grep "RunPodSandbox.*Name:$pod,.*returns" logs/containerd.log | cut -d '"' -f 2)
			published=$(jq -r --arg first "$pod/0" 'select(.body == $first).time' jobs.json)
			echo $pod $(date -d "$began" +%s.%N) $(date -d "$published" +%s.%N) | awk '{ printf "%s %.1f\n", $1, $3 - $2 }'
		done`))
}

// awaitExpiry waits until every certificate that the replicas have now has expired, and a job was published since. It
// does not need the API server.
func (c *cluster) awaitExpiry() {
	expired := time.Now().Add(time.Minute + time.Second)
	c.await("a job after an expiry", func() error {
		if time.Now().Before(expired) {
			return fmt.Errorf("it is not %v yet", expired)
		}

		out, err := c.try(`waxwing sub shop.orders.jobs --from ` + expired.Format(time.RFC3339) + ` --stop-at-end -o raw >new
			for replica in sidecar library python; do grep -q "^$replica-" new; done`)
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

// changeRoot follows docs/runbooks/change-root.md, with the steps of docs/operations/kubernetes.md.
func (c *cluster) changeRoot() {
	putInForce := block(c.t, "pki export") + "\n" + block(c.t, "rollout restart")
	const adminFiles = `
		for f in tls.crt tls.key ca.crt; do
			kubectl get secret waxwing-client-admin -o go-template="{{index .data \"$f\" | base64decode}}" >$f
		done`

	c.run(`mkdir pki; for f in root.key roots.crt ca.crt ca.key ca.json; do
		kubectl get secret waxwing-root -o go-template="{{index .data \"$f\" | base64decode}}" >pki/$f; done
		chmod 600 pki/*; waxwing pki rotate pki --root`)
	c.run(putInForce + adminFiles)
	c.run("waxwing pki status pki --wait 10m; waxwing pki retire pki")
	c.run(putInForce + adminFiles)

	c.await("only the new root in the pods", func() error {
		out, err := c.try(`set -- /var/lib/kubelet/pods/*/volumes/*/certs/roots.crt; test $# = 2
			for copy; do cmp $copy pki/roots.crt; done`)
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

// attack does what the owner of a namespace can do to get an identity that is not theirs.
func (c *cluster) attack() {
	c.run(`kubectl -n lab create serviceaccount orders; kubectl -n shop create serviceaccount admin
		kubectl -n shop apply -f - <<<'{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token,
			metadata: {name: endless, annotations: {kubernetes.io/service-account.name: orders}}}'
		kubectl -n shop wait secret/endless --for jsonpath={.data.token}`)

	const ours = " --audience waxwing.default.svc"
	const enroll = " >token; waxwing cert enroll --token-file token --dir tenant --force"
	for token, want := range map[string]string{
		"kubectl -n lab create token orders" + ours:                                `"namespace" is "lab"`,
		"kubectl -n default create token waxwing" + ours:                           `"namespace" is "default"`,
		"kubectl -n shop create token orders --audience vault":                     `"aud" is "vault"`,
		"kubectl -n shop create token orders":                                      `"aud" is`,
		"kubectl -n shop get secret endless -o jsonpath={.data.token} | base64 -d": `no oidc rule`,
	} {
		if out, err := c.try(token + enroll); err == nil || !strings.Contains(out, want) {
			c.t.Errorf("%s: want a refusal with %q, got %v: %s", token, want, err, out)
		}
	}

	// A service account that is called admin is just another service.
	c.run("kubectl -n shop create token admin" + ours + enroll)
	c.run(`export WAXWING_CONFIG_DIR=tenant
		waxwing whoami | grep spiffe://cluster.local/ns/shop/sa/admin; waxwing pub shop.admin.x 1
		for command in 'policy show' 'token create --identity admin' 'pub shop.orders.jobs 1' 'snapshot save backup'; do
			code=0; waxwing $command || code=$?; test $code = 4
		done`)

	// A tenant cannot hold up an upgrade with its ConfigMap. Taking its namespace off the list ends its certificates.
	c.run(`kubectl -n shop patch configmap waxwing.default-roots -p '{"immutable": true, "data": {"ca.crt": "x"}}'`)
	c.run(block(c.t, "helm upgrade"))
	c.run("sed -i 's/namespaces: .shop./namespaces: [lab]/' values.yaml\n" + block(c.t, "helm upgrade"))

	out, err := c.try("WAXWING_CONFIG_DIR=tenant waxwing whoami")
	if err == nil || !strings.Contains(out, "no oidc rule") {
		c.t.Errorf("a certificate of a namespace that is no longer listed: %v: %s", err, out)
	}
}
