package e2e

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/workloadtest"
)

// TestWorkloadAPI runs a broker and commands without any certificate file.
func TestWorkloadAPI(t *testing.T) {
	suite.Need(t, suite.Check)
	d, pki := newCommandLine(t), identitytest.New(t)
	ofNode, ofClient := workloadtest.Start(t), workloadtest.Start(t)
	ofNode.Set(pki.Must(ca.Request{Name: "n1", Role: identity.RoleBroker, IPs: []net.IP{{127, 0, 0, 1}}}).TLS(),
		pki.RootsPEM())
	ofClient.Set(pki.Client("from-agent").TLS(), pki.RootsPEM())
	conf := fmt.Sprintf(`node: {id: n1, data_dir: data}
trust_domain: test.example
listen: {client: "127.0.0.1:0", peer: "", https: "127.0.0.1:0"}
storage: {guard_bytes: 1073741824}
tls: {workload_api: %q}`, ofNode.Address)
	if err := os.WriteFile(d.path("n1.yaml"), []byte(conf), 0o600); err != nil {
		t.Fatal(err)
	}
	d.must("config", "check", "n1.yaml")
	p := processtest.Launch(t, launch.Options{Args: []string{"serve", "-c", "n1.yaml"}, Env: d.env(), Dir: d.dir})
	d.must("healthcheck", "-c", "n1.yaml", "--listen-https", strings.TrimPrefix(p.Ready.HTTPS, "127.0.0.1"))

	f := pki.ClientFiles("from-file")
	files := []string{"--cert", f.Cert, "--key", f.Key, "--ca", f.CA}
	agent := []string{"--workload-api", ofClient.Address}
	d.must(append([]string{"context", "add", "agent", "-s", p.Ready.Client}, agent...)...)
	d.must(append([]string{"context", "add", "files", "-s", p.Ready.Client}, files...)...)
	for _, c := range []struct {
		context, variable string
		flags             []string
		want              string
	}{
		{"agent", "", nil, "client/from-agent"},
		{"files", "", agent, "client/from-agent"},
		{"files", ofClient.Address, nil, "client/from-file"}, // A named context comes before the environment.
		{"agent", ofClient.Address, files, "client/from-file"},
		{"agent", "", []string{"--ca", f.CA}, "do not set them as well"},
	} {
		cmd := d.command(d.program, append([]string{"whoami", "--timeout", "5m", "--context", c.context}, c.flags...)...)
		if c.variable != "" {
			cmd.Env = append(cmd.Env, "WAXWING_WORKLOAD_API="+c.variable)
		}
		if out, _ := d.finish(cmd); !strings.Contains(out, c.want) {
			t.Errorf("%+v: %s", c, out)
		}
	}
}
