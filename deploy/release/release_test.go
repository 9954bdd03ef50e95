package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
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
	need(t, "python3", "npm", "mvn")
	first, second := t.TempDir(), t.TempDir()
	shell(t, ".", "go run . -version v1.2.3 -libraries 'python npm java kafka' -out "+first)
	shell(t, "../..", fmt.Sprintf(`umask 077; git clone -q --no-checkout . %[1]s; git -C %[1]s reset -q
		git ls-files -co --exclude-standard | tar c -T - | tar x --touch --no-same-permissions -C %[1]s
		cd %[1]s; TZ=Asia/Tokyo GOARM64=v9.0 GOFLAGS="$GOFLAGS -tags=other" make release VERSION=v1.2.3`, second))
	sums := shell(t, first, "sha256sum --quiet -c SHA256SUMS; cat SHA256SUMS")
	if again := shell(t, second, "cat dist/SHA256SUMS"); again != sums || strings.Count(sums, "\n") != 25 {
		t.Errorf("want the same 25 files twice, got\n%s\nand\n%s", sums, again)
	}

	shell(t, second, "make version VERSION=v1.2.3; .ci/release install")

	for _, c := range []struct{ program, script, want string }{
		{"tar", "tar xOf *_linux_" + runtime.GOARCH + ".tar.gz --wildcards '*/waxwing' >w; chmod +x w; ./w version",
			"v1.2.3"},
		{"file", "tar xOf *_darwin_arm64.tar.gz --wildcards '*/waxwing' | file -", "Mach-O 64-bit arm64"},
		{"tar", "tar xOf waxwing-1.2.3.tgz waxwing/Chart.yaml", "appVersion: 1.2.3"},
		{"tar", "tar xOf waxwing-1.2.3.tgz waxwing/values.yaml", "repository: ghcr.io/waxwing-mq/waxwing\n"},
		{"tar", "tar xOf *.oci.tar index.json", `"ghcr.io/waxwing-mq/waxwing:1.2.3"`},
		{"jq", "jq -r '.components[].purl' *_linux_arm64.cdx.json", "pkg:golang/github.com/hashicorp/raft@v"},
		{"jq", `jq -r '.components[] | .name + " " + .licenses[].license.id' *_linux_arm64.cdx.json`,
			"github.com/hashicorp/raft MPL-2.0"},
		{"tar", "tar xOf *_darwin_arm64.tar.gz --wildcards '*/THIRD_PARTY_NOTICES'", "Mozilla Public License"},
		{"dpkg", "dpkg -c *_arm64.deb", "/usr/share/doc/waxwing/THIRD_PARTY_NOTICES"},
		{"rpm", "rpm -qpl *amd64.rpm", "/usr/share/doc/waxwing/THIRD_PARTY_NOTICES"},
		{"tar", "mkdir i; tar xf *.oci.tar -C i; for b in i/blobs/*/*; do tar tf $b || true; done", "THIRD_PARTY_NOTICES"},
		{"python3", `python3 -m venv v; v/bin/pip -q install *.whl; v/bin/python -c 'import waxwing_mq'
			cat v/lib/*/site-packages/waxwing_mq-1.2.3.dist-info/licenses/LICENSE`, "Apache License"},
		{"python3", "cat v/lib/*/site-packages/waxwing_mq-1.2.3.dist-info/METADATA", "/blob/v1.2.3/docs/guides/celery.md"},
		{"npm", `npm install --prefix . ./waxwing-mq-1.2.3.tgz; node -e 'require("waxwing-mq")'
			cat node_modules/waxwing-mq/LICENSE`, "Apache License"},
		{"jar", "jar tf waxwing-client-1.2.3.jar", "META-INF/LICENSE"},
		{"jar", "jar tf waxwing-client-1.2.3-sources.jar", "WaxwingClient.java"},
		{"jar", "jar tf waxwing-spring-boot-starter-1.2.3-javadoc.jar", "WaxwingListener.html"},
		{"jar", "jar tf waxwing-kafka-1.2.3.jar", "META-INF/LICENSE"},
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

// TestDebUnderSystemd runs the commands of docs/operations/install.md in a new Debian, with an upgrade between them.
// It begins once with the package and the page of the first release, and once with those of this source.
func TestDebUnderSystemd(t *testing.T) {
	need(t, "debootstrap", "systemd-nspawn", "apt-get")
	if os.Geteuid() != 0 {
		t.Skip("this needs root")
	}

	debian := newDebian(t, "$VERSION_CODENAME", "systemd,procps")
	shell(t, ".", fmt.Sprintf("go run . -platforms %s -version v1.2.4 -out %s/new", native, debian))
	page := blocksOf(t, "../../docs/operations/install.md")

	t.Run("from 0.1.0", func(t *testing.T) {
		source := t.TempDir()
		shell(t, "../..", fmt.Sprintf(`commit=$(awk '$1 == "0.1.0" { print $4 }' testdata/formats/RELEASES)
			git clone -q --no-checkout . %[1]s; cd %[1]s; git checkout -q $commit
			go run -C deploy/release . -platforms %[2]s -version v0.1.0 -out %[3]s/old`, source, native, debian))

		oldPage := blocksOf(t, filepath.Join(source, "docs/install.md"))
		upgradeDeb(t, debian, "cd /old"+oldPage[0]+oldPage[1], page[2], page[3])
	})

	t.Run("from this source", func(t *testing.T) {
		upgradeDeb(t, debian, "cd /new"+page[0]+page[1], page[2], page[3])
	})
}

// newDebian returns the root of a minimal Debian with some more packages, from the mirror that this machine uses.
// $VERSION_CODENAME stands for this machine's release.
func newDebian(t *testing.T, release, packages string) string {
	root := filepath.Join(t.TempDir(), "debian")
	shell(t, ".", fmt.Sprintf(`. /etc/os-release
		mirror=$(apt-get indextargets --format '$(REPO_URI)' "Codename: $VERSION_CODENAME" | head -n 1)
		debootstrap --variant=minbase --include=%s %s %s $mirror`, packages, release, root))
	return root
}

// blocksOf returns the commands of a page on installing: those that set up, publish, remove the package, and delete.
func blocksOf(t *testing.T, file string) (blocks []string) {
	page, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	// Only the blocks with a prompt run here. Verifying signatures needs a published release.
	for _, m := range regexp.MustCompile("(?s)```\n(\\$ .*?)```").FindAllStringSubmatch(string(page), -1) {
		blocks = append(blocks, strings.ReplaceAll("\n"+m[1], "\n$ ", "\n"))
	}
	if len(blocks) != 4 {
		t.Fatalf("%s has %d blocks of commands, want 4", file, len(blocks))
	}
	return blocks
}

// upgradeDeb boots a copy of a Debian, and installs the package in /new between the commands setUp and remove. dpkg has
// its default options and no terminal, so a question makes it fail. The data folder is a mount point.
func upgradeDeb(t *testing.T, debian, setUp, remove, deleteData string) {
	root := filepath.Join(t.TempDir(), "debian")
	shell(t, debian, "cp -a . "+root)

	script := fmt.Sprintf(`#!/bin/bash
		exec </dev/null >/log 2>&1; set -ex -o pipefail; export HOME=/root; echo 127.0.0.1 localhost >/etc/hosts
		mkdir /volume /var/lib/waxwing; mount --bind /volume /var/lib/waxwing
		%s
		test -s /usr/share/man/man1/waxwing-pub.1
		(. /usr/share/bash-completion/completions/waxwing; complete -p waxwing)
		useradd --system orders
		token=$(waxwing token create --identity admin --cert-ttl 30s)
		waxwing cert enroll --token $token --dir /var/lib/waxwing-orders
		systemctl enable --now waxwing-cert-agent@orders
		cp /var/lib/waxwing-orders/tls.crt /first; while cmp /first /var/lib/waxwing-orders/tls.crt; do sleep 1; done
		runuser -u orders -- env WAXWING_CONFIG_DIR=/var/lib/waxwing-orders waxwing whoami
		systemctl reload waxwing
		echo '# mine' >>/etc/waxwing/waxwing.yaml
		sha256sum /etc/waxwing/*.yaml /etc/waxwing/tls/{roots.crt,issuer.pem,passphrase} >/sums
		apt-get install -y --reinstall /new/*.deb
		until waxwing healthcheck -c /etc/waxwing/waxwing.yaml --page /readyz; do sleep 1; done
		test "$(waxwing sub greetings --from earliest -n 1 -o raw)" = hello
		pid=$(systemctl show -P MainPID waxwing)
		[[ $(/proc/$pid/exe version) = *v1.2.4* && $(ps -o user= $pid) = waxwing ]]
		sha256sum -c /sums
		%s
		test ! -e /proc/$pid -a ! -e /usr/bin/waxwing -a ! -L /etc/systemd/system/multi-user.target.wants/waxwing.service
		test -z "$(pgrep -u orders)" -a ! -L /etc/systemd/system/multi-user.target.wants/waxwing-cert-agent@orders.service
		test -e /etc/waxwing/tls/node-1.key -a -n "$(ls /var/lib/waxwing)"
		%s
		test ! -e /etc/waxwing -a -z "$(ls -A /volume)"
		echo all passed`, setUp, remove, deleteData)

	if err := os.WriteFile(filepath.Join(root, "test"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}

	log := shell(t, root, `timeout 10m systemd-nspawn -q -D . --boot --register=no --keep-unit --private-network \
		--console=pipe systemd.run=/test systemd.run_success_action=exit systemd.run_failure_action=exit || true; cat log`)
	if !strings.HasSuffix(log, "\nall passed\n") {
		t.Error(log)
	}
}

// TestNoticesCoverTheBinary compares them with what the linker has recorded.
func TestNoticesCoverTheBinary(t *testing.T) {
	text := shell(t, ".", "go run . notices")
	linked := shell(t, "../..", fmt.Sprintf(`CGO_ENABLED=0 go build -trimpath -gcflags=all=-dwarf=false \
		-o %[1]s ./cmd/waxwing
		go version -m %[1]s | awk '$1 == "dep" { print $2, $3 }'`, filepath.Join(t.TempDir(), "waxwing")))
	for module := range strings.Lines(linked) {
		if !strings.Contains(text, "\n==== "+strings.TrimSpace(module)+" (") {
			t.Errorf("no notice of %s", module)
		}
	}
	if got, want := strings.Count(text, "\n==== "), strings.Count(linked, "\n")+1; got != want {
		t.Errorf("notices of %d modules, want %d with the standard library", got, want)
	}
}

func TestSetVersion(t *testing.T) {
	clone := t.TempDir()
	left := shell(t, ".", fmt.Sprintf(`git clone -q ../.. %[1]s
		go run . -root %[1]s -version v7.8.9 version; go run . -root %[1]s -version v7.8.10 version
		cd %[1]s; ! git grep -F 7.8.9 -- $(git diff --name-only) || exit 1; git diff --name-only`, clone))
	for _, name := range append(slices.Collect(maps.Keys(versionIn)), "contrib/otel/go.mod") {
		if !strings.Contains(left, name+"\n") {
			t.Errorf("%s has not changed", name)
		}
	}
}

// TestReleaseRefusesAnAdvisory gives the scanner a database with one advisory, about a function that every node calls.
func TestReleaseRefusesAnAdvisory(t *testing.T) {
	const advisory = `{"id": "GO-2000-0001", "modified": "2000-01-01T00:00:00Z", "database_specific": {}, "affected": [{
		"package": {"name": "github.com/hashicorp/raft", "ecosystem": "Go"},
		"ranges": [{"type": "SEMVER", "events": [{"introduced": "0"}]}],
		"ecosystem_specific": {"imports": [{"path": "github.com/hashicorp/raft", "symbols": ["NewRaft"]}]}}]}`

	database, out := t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(database, "GO-2000-0001.json"), []byte(advisory), 0o600); err != nil {
		t.Fatal(err)
	}

	said := shell(t, ".", fmt.Sprintf("! VULNDB=file://%s go run . -platforms %s -out %s", database, native, out))
	if !strings.Contains(said, "GO-2000-0001") {
		t.Errorf("the release has failed without naming the advisory:\n%s", said)
	}

	if left := shell(t, out, "ls"); left != "" {
		t.Errorf("the refused release has left files:\n%s", left)
	}
}
