package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestContainerPageInPodman runs the single-container commands of docs/guides/docker.md with Podman, and builds
// release.Dockerfile whole. Podman gets namespaces of its own, so it changes no firewall rule of this machine, and can
// download nothing.
func TestContainerPageInPodman(t *testing.T) {
	need(t, "podman", "runc", "/usr/lib/podman/aardvark-dns", "debootstrap", "apt-get", "ip", "curl", "kcat")
	if os.Geteuid() != 0 {
		t.Skip("this needs root")
	}

	work := t.TempDir()
	shell(t, "../..", fmt.Sprintf(`mkdir %[1]s/source %[1]s/containers %[1]s/bin
		git ls-files -co --exclude-standard | tar c -T - | tar x -C %[1]s/source`, work))

	script := `set -ex -o pipefail
		ip link set lo up
		mount -t tmpfs tmpfs /run
		mount -t tmpfs tmpfs /var/lib
		mkdir /var/lib/containers; mount --bind containers /var/lib/containers
		PATH=$PWD/bin:$PATH

		# Podman would keep the page's network in /etc, where a second run would find it.
		export CONTAINERS_CONF=$PWD/containers.conf
		printf '[network]\nnetwork_backend = "netavark"\nnetwork_config_dir = "/run/networks"\n' >$CONTAINERS_CONF

		# crun refuses a host that has controllers in both versions of cgroups.
		printf '[engine]\nruntime = "runc"\n' >>$CONTAINERS_CONF
		` + importGoImage(t) + `
		cd source
		` + podmanCommands(t) + `
		podman cp waxwing:/THIRD_PARTY_NOTICES notices; grep 'hashicorp/raft' notices
		podman rm -f waxwing`

	if err := os.WriteFile(filepath.Join(work, "script"), []byte(script), 0o600); err != nil {
		t.Fatal(err)
	}

	out := shell(t, work, "unshare --net --mount --pid --mount-proc --kill-child bash script </dev/null")
	if !strings.Contains(out, "\nhello\n") {
		t.Errorf("kcat has not read what curl published:\n%s", out)
	}
}

// importGoImage returns a command that gives Podman a stand-in for the Go image of the Dockerfile. It has a new Debian,
// the Go that the image's tag names, and a folder that serves as the module proxy.
func importGoImage(t *testing.T) string {
	image := strings.TrimSpace(shell(t, "../docker", `awk '$4 == "build" { print $2 }' release.Dockerfile`))
	_, version, _ := strings.Cut(image, ":")

	root := newDebian(t, "$VERSION_CODENAME", "ca-certificates")
	shell(t, "../..", fmt.Sprintf(`export GOTOOLCHAIN=go%[1]s
		go mod download; go mod download -C deploy/release
		cp -r "$(go env GOROOT)" %[2]s/usr/local/go

		proxy=file://$(go env GOMODCACHE)/cache/download
		export GOTOOLCHAIN=local GOPROXY=$proxy GOMODCACHE=%[2]s/modules GOFLAGS=-modcacherw
		for module in . deploy/release; do %[2]s/usr/local/go/bin/go mod download -C $module; done
		mv $GOMODCACHE/cache/download %[2]s/proxy; rm -r $GOMODCACHE`, version, root))

	return fmt.Sprintf(`tar c -C %s . | podman import -q -c 'ENV PATH=/usr/local/go/bin:/usr/bin:/bin' \
		-c 'ENV GOTOOLCHAIN=local' -c 'ENV GOPROXY=file:///proxy' - %s`, root, image)
}

// podmanCommands returns the commands of the page, changed as its section on Podman says. The broker runs in the
// background, and the page's command line is the program from its image.
func podmanCommands(t *testing.T) (script string) {
	page, err := os.ReadFile("../../docs/guides/docker.md")
	if err != nil {
		t.Fatal(err)
	}

	singleContainer, _, found := strings.Cut(string(page), "\n## Docker Compose\n")
	if !found {
		t.Fatal("the page has no section Docker Compose, at which the commands for Podman end")
	}

	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(singleContainer, -1) {
		script += block[1]
	}
	script = strings.NewReplacer("docker build", "podman build --format docker", "docker ", "podman ").Replace(script)

	const awaitBroker = `$0 &
		deadline=$$((SECONDS + 300))
		until podman healthcheck run waxwing; do kill -0 $$!; test $$SECONDS -lt $$deadline; sleep 0.5; done
		podman cp waxwing:/waxwing ../bin`
	return regexp.MustCompile(` dev --container.*`).ReplaceAllString(script, awaitBroker)
}
