package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"
)

// shell runs a script in a folder, and returns its output.
func shell(t *testing.T, dir, script string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 40*time.Minute)
	defer cancel()
	c := exec.CommandContext(ctx, "bash", "-ec", script)
	c.Dir = dir
	out, err := c.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

func need(t *testing.T, programs ...string) {
	t.Helper()
	for _, p := range programs {
		if _, err := exec.LookPath(p); err != nil {
			t.Skipf("this needs %s: %v", strings.Join(programs, ", "), err)
		}
	}
}

const native = "linux/" + runtime.GOARCH

// TestReleaseIsReproducible builds in the project, and in a copy with other times, modes and settings.
func TestReleaseIsReproducible(t *testing.T) {
	first, second := t.TempDir(), t.TempDir()
	shell(t, ".", "go run . -version v1.2.3 -out "+first)
	shell(t, "../..", fmt.Sprintf(`umask 077; git clone -q --no-checkout . %[1]s
		git ls-files -co --exclude-standard | tar c -T - | tar x --touch --no-same-permissions -C %[1]s
		cd %[1]s; TZ=Asia/Tokyo GOARM64=v9.0 GOFLAGS="$GOFLAGS -tags=other" make release VERSION=v1.2.3`, second))
	sums := shell(t, first, "sha256sum --quiet -c SHA256SUMS; cat SHA256SUMS")
	if again := shell(t, second, "cat dist/SHA256SUMS"); again != sums || strings.Count(sums, "\n") != 14 {
		t.Errorf("want the same 14 files twice, got\n%s\nand\n%s", sums, again)
	}
	for _, c := range []struct{ program, script, want string }{
		{"tar", "tar xOf *_linux_" + runtime.GOARCH + ".tar.gz --wildcards '*/waxwing' >w; chmod +x w; ./w version",
			"v1.2.3"},
		{"file", "tar xOf *_darwin_arm64.tar.gz --wildcards '*/waxwing' | file -", "Mach-O 64-bit arm64"},
		{"tar", "tar xOf waxwing-1.2.3.tgz waxwing/Chart.yaml", "appVersion: 1.2.3"},
		{"jq", "jq -r '.components[].purl' *_linux_arm64.cdx.json", "pkg:golang/github.com/hashicorp/raft@v"},
		{"rpm", "rpm -K --nosignature *arm64.rpm; rpm -qp --qf '%{ARCH} %{VERSION}' *arm64.rpm", "aarch64 1.2.3"},
		{"rpm", "rpm -qpc *amd64.rpm", "/etc/waxwing/waxwing.yaml"},
		{"skopeo", "skopeo --override-arch arm64 inspect --config oci-archive:waxwing_1.2.3_image.oci.tar", `"arm64"`},
	} {
		t.Run(c.program, func(t *testing.T) {
			need(t, c.program)
			if got := shell(t, first, c.script); !strings.Contains(got, c.want) {
				t.Errorf("%s: want %q in\n%s", c.script, c.want, got)
			}
		})
	}
}

// TestDebUnderSystemd runs the commands of docs/install.md in a new Debian, with an upgrade between them.
func TestDebUnderSystemd(t *testing.T) {
	need(t, "debootstrap", "systemd-nspawn", "apt-get")
	if os.Geteuid() != 0 {
		t.Skip("this needs root")
	}
	page, err := os.ReadFile("../../docs/install.md")
	if err != nil {
		t.Fatal(err)
	}
	var blocks []any
	for _, m := range regexp.MustCompile("(?s)```\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		blocks = append(blocks, strings.ReplaceAll("\n"+m[1], "\n$ ", "\n"))
	}
	root := filepath.Join(t.TempDir(), "debian")
	shell(t, ".", fmt.Sprintf(`. /etc/os-release
		mirror=$(apt-get indextargets --format '$(REPO_URI)' "Codename: $VERSION_CODENAME" | head -n 1)
		debootstrap --variant=minbase --include=systemd,procps $VERSION_CODENAME %[1]s $mirror
		go run . -platforms %[2]s -version v1.2.3 -out %[1]s/old; go run . -platforms %[2]s -version v1.2.4 -out %[1]s/new`,
		root, native))
	script := fmt.Sprintf(`#!/bin/bash
		exec >/log 2>&1; set -ex -o pipefail; export HOME=/root; cd /old; echo 127.0.0.1 localhost >/etc/hosts
		%s %s
		test -s /usr/share/man/man1/waxwing-pub.1
		(. /usr/share/bash-completion/completions/waxwing; complete -p waxwing)
		systemctl reload waxwing
		echo '# mine' >>/etc/waxwing/waxwing.yaml
		apt-get install -y /new/*.deb
		until waxwing healthcheck -c /etc/waxwing/waxwing.yaml --page /readyz; do sleep 1; done
		test "$(waxwing sub greetings --from earliest -n 1 -o raw)" = hello
		pid=$(systemctl show -P MainPID waxwing)
		[[ $(/proc/$pid/exe version) = *v1.2.4* && $(ps -o user= $pid) = waxwing ]]
		grep mine /etc/waxwing/waxwing.yaml
		%s
		test ! -e /proc/$pid -a ! -e /usr/bin/waxwing -a ! -L /etc/systemd/system/multi-user.target.wants/waxwing.service
		test -e /etc/waxwing/tls/node-1.key -a -n "$(ls /var/lib/waxwing)"
		%s
		echo all passed`, blocks...)
	if err := os.WriteFile(filepath.Join(root, "test"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	log := shell(t, root, `timeout 10m systemd-nspawn -q -D . --boot --register=no --keep-unit --private-network \
		--console=pipe systemd.run=/test systemd.run_success_action=exit systemd.run_failure_action=exit || true; cat log`)
	if !strings.HasSuffix(log, "\nall passed\n") {
		t.Error(log)
	}
}
