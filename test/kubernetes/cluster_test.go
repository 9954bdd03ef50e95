package kubernetes

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// dirVariable tells the test that it runs in its namespaces, and names its folder.
const dirVariable = "WAXWING_KUBERNETES_DIR"

// cluster is a Kubernetes, and a folder in which commands run.
type cluster struct {
	t   *testing.T
	dir string
}

// startCluster returns nil after it has run the calling test again in new namespaces. There it returns the cluster.
// Its folder has the release 0.0.2, and the others that are named; see testdata/build.sh.
func startCluster(t *testing.T, releases ...string) *cluster {
	suite.Need(t, suite.Nightly, "Kubernetes")
	here, _ := os.Getwd()
	if dir := os.Getenv(dirVariable); dir != "" {
		c := &cluster{t, dir}
		t.Cleanup(c.stop)
		c.run(filepath.Join(here, "testdata/cluster.sh"))
		return c
	}

	if os.Geteuid() != 0 {
		t.Skip("this needs root")
	}

	for _, program := range strings.Fields("containerd /usr/lib/cni/ptp catatonit nft ip kcat curl openssl jq pkill") {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("this needs the packages that doc.go lists: %v", err)
		}
	}

	dir := t.TempDir()
	build := exec.CommandContext(t.Context(), "testdata/build.sh", append([]string{dir}, releases...)...)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build: %v\n%s", err, out)
	}

	again := exec.CommandContext(t.Context(), "unshare", "--mount", "--net", "--uts", "--pid", "--mount-proc",
		"--kill-child", "catatonit", "--", os.Args[0], "-test.v", "-test.timeout=1h", "-test.run=^"+t.Name()+"$")
	again.Env = []string{dirVariable + "=" + dir, "WAXWING_SUITE=nightly", "HOME=" + dir,
		"KUBECONFIG=" + dir + "/kubeconfig",
		"PATH=" + dir + "/bin:" + os.Getenv("PATH")}
	again.Stdout, again.Stderr = os.Stdout, os.Stderr
	if err := again.Run(); err != nil {
		t.Error(err)
	}
	return nil
}

// stop describes a failure, and ends the pods, so that containerd removes their cgroups.
func (c *cluster) stop() {
	if c.t.Failed() {
		out, _ := c.try(`set +e; pkill -CONT -x kube-apiserver
			kubectl get pods,pvc,jobs -o wide; kubectl get events | tail -n 30
			for pod in $(kubectl get pods -o name); do echo "== $pod"; kubectl logs --all-containers --tail 30 $pod; done
			kubectl -n shop describe pods; kubectl -n shop logs -l app --all-containers --prefix --tail 30
			for pod in $(kubectl -n shop get pods -o name); do kubectl -n shop logs --previous --tail 30 $pod; done
			waxwing cluster status -s waxwing-0.mq.test:30420; tail -n 5 logs/kubelet.log`)
		c.t.Log(out)
	}
	c.try("kubectl delete deployments,statefulsets,jobs,pods --all --all-namespaces --timeout 1m")
}

func (c *cluster) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Minute)
	defer cancel()
	command := exec.CommandContext(ctx, "bash", "-eo", "pipefail", "-c", script)
	command.Dir, command.WaitDelay = c.dir, time.Second
	out, err := command.CombinedOutput()
	return string(out), err
}

// run runs a script that must succeed, and returns its output.
func (c *cluster) run(script string) string {
	c.t.Helper()
	out, err := c.try(script)
	if err != nil {
		c.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// await tries something each second, for at most five minutes.
func (c *cluster) await(what string, try func() error) {
	c.t.Helper()
	poll.Until(c.t, what, time.Second, poll.Timeout, try)
}
