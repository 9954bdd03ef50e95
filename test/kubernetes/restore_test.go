package kubernetes

import (
	"fmt"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client/admin"
)

// TestRestore archives an encrypted cluster, and restores it as docs/operations/kubernetes.md says. No attempt may
// start nodes of the old cluster beside the new one.
func TestRestore(t *testing.T) {
	c := startCluster(t, "0.0.1")
	if c == nil {
		return
	}
	values := strings.NewReplacer("region=eu-west-1", "endpoint=http://192.0.2.1:9000", "age1yourpublickey", "$recipient").
		Replace(block(t, "waxwing-keys"))
	c.run(`ln -s 0.0.1 dist; mkdir -p s3/bucket
		versitygw --quiet --port 192.0.2.1:9000 --access tester --secret not-a-secret posix $PWD/s3 >logs/s3.log 2>&1 &
		kubectl create secret generic waxwing-s3 --from-literal=AWS_{ACCESS_KEY_ID=tester,SECRET_ACCESS_KEY=not-a-secret}
		kubectl create secret generic waxwing-keys --from-literal=keys=$(openssl rand -base64 32)
		recipient=$(waxwing archive keygen archive.key 2>&1 | grep -om1 'age1[a-z0-9]*')
		cat >values.yaml <<END` + "\n" + values + "\nEND\n" + block(t, "helm install") + `
		for f in tls.crt tls.key ca.crt; do
			(umask 077; kubectl get secret waxwing-client-admin -o go-template="{{index .data \"$f\" | base64decode}}" >$f)
		done`)
	const at = `at() { waxwing "${@:2}" -s $(kubectl get pod waxwing-$1 -o jsonpath={.status.podIP}):7420 --timeout 2m \
		--server-name waxwing.default.svc --cert tls.crt --key tls.key --ca ca.crt; }
		`
	const record = "a record that no volume shows"
	c.run(at + "at 0 topic create orders; at 0 pub orders '" + record + "'")
	old := c.clusterOf("waxwing-0", func(applied, restorable uint64) bool { return restorable >= applied })

	const restore = " waxwing dist/waxwing-0*.tgz -f values.yaml --set restore.secret=waxwing-restore"
	if out, err := c.try("helm upgrade" + restore); err == nil || c.clusterOf("waxwing-0", nil) != old {
		t.Fatalf("a restore over a running cluster: %v: %s", err, out)
	}
	for _, kept := range []struct{ deleted, refusal string }{ // a restore that finds old volumes
		{"", "kubectl delete pvc data-waxwing-1 data-waxwing-2"},
		{"kubectl delete pvc data-waxwing-{1,2}", "empty"},
	} {
		c.run(`helm uninstall waxwing --wait --ignore-not-found; kubectl wait pods --all --for delete --timeout 5m
			kubectl create secret generic waxwing-restore --from-file=archive.key --from-file=ca.crt
			` + kept.deleted + `
			helm template` + restore + ` --no-hooks | kubectl apply -f -
			kubectl wait job/waxwing-restore --for condition=Failed --timeout 5m`)
		out := c.run(`kubectl get pods -l app.kubernetes.io/component=broker -o name
			kubectl get pods -l job-name=waxwing-restore -o jsonpath={..terminated.message}
			{ kubectl delete secret waxwing-restore; kubectl delete -l app.kubernetes.io/instance=waxwing \
				statefulsets,jobs,cronjobs,services,configmaps,serviceaccounts,roles,rolebindings,pdb,netpol; } >/dev/null`)
		if !strings.Contains(out, kept.refusal) || strings.Contains(out, "pod/waxwing-") {
			t.Fatalf("want no broker, and a refusal with %q: %s", kept.refusal, out)
		}
	}

	c.run(block(t, "helm uninstall") + "\n" + block(t, "restore.secret="))
	restored := c.clusterOf("waxwing-0", nil)
	for _, i := range []string{"0", "1", "2"} {
		if id := c.clusterOf("waxwing-"+i, nil); id != restored || id == old {
			t.Errorf("node %s is in cluster %s; the old one is %s, and the restored one %s", i, id, old, restored)
		}
		out := c.run(at + "i=" + i + "; at $i pub orders $i -q; at $i sub orders --from earliest --stop-at-end -o raw")
		if !strings.Contains(out, record+"\n0\n") {
			t.Errorf("node %s has the records %q", i, out)
		}
	}
	c.run("if grep -rlF '" + record + "' volumes s3; then exit 1; fi")
	c.checkAsDependency()
}

// clusterOf returns the ID of a pod's cluster, once that has three voters with encrypted volumes and an archive that
// suits done.
func (c *cluster) clusterOf(pod string, done func(applied, restorable uint64) bool) (id string) {
	c.t.Helper()
	conn, err := c.dial(c.address("pod/"+pod, ".status.podIP"))
	if err != nil {
		c.t.Fatal(err)
	}
	defer conn.Close(c.t.Context())

	var applied uint64
	c.await("the cluster of "+pod, func() error {
		status, err := admin.New(conn).Cluster().Status(c.t.Context())
		voters := 0
		for _, m := range status.Members {
			if m.Voter && len(m.Keys) == 1 && m.Keys[0] != "none" {
				voters++
			}
			if m.ID == pod && applied == 0 {
				applied = m.Applied
			}
		}

		archive := status.Archive()
		if err != nil || voters != 3 || archive == nil || done != nil && !done(applied, archive.Restorable) {
			return fmt.Errorf("%+v, %+v: %v", status, archive, err)
		}

		id = status.ID
		return nil
	})

	return id
}

// checkAsDependency adds the chart to a release that exists, under an alias. Then it applies it without Helm, twice.
func (c *cluster) checkAsDependency() {
	c.run(`set -x; helm uninstall waxwing --wait; mkdir -p shop/charts; cp dist/waxwing-0*.tgz shop/charts
		echo '{apiVersion: v2, name: shop, version: 1.0.0,
			dependencies: [{name: waxwing, version: 0.0.1, alias: mq, condition: mq.enabled}]}' >shop/Chart.yaml
		echo 'mq: {enabled: true, commonLabels: {team: a}, podLabels: {tier: b}, commonAnnotations: {owner: c},
			extraEnv: [{name: WAXWING_AUDIT_FILE, value: /audit/audit.log}], extraVolumes: [{name: audit, emptyDir: {}}],
			extraVolumeMounts: [{name: audit, mountPath: /audit}]}' >shop/values.yaml
		helm install shop ./shop --set mq.enabled=false
		helm upgrade shop ./shop --reset-values --wait
		test $(kubectl get pods -l team=a,tier=b -o jsonpath='{.items[*].metadata.annotations.owner}' | wc -w) = 3
		ls /var/lib/kubelet/pods/*/volumes/*/audit/audit.log
		helm uninstall shop --wait
		for level in info debug; do
			helm template plain ./shop --set mq.config.log.level=$level | kubectl apply -f -
			kubectl rollout status statefulset plain-mq --timeout 10m
		done`)
}
