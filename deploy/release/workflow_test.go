package main

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

var jobs = flag.String("jobs", "check/check full/full:clients release/build",
	"the jobs that TestWorkflowsOnANewDebian runs, each as WORKFLOW/JOB or WORKFLOW/JOB:PART,PART")

// job is what the test understands of a job in .github/workflows.
type job struct {
	Container struct {
		Image string
		Env   map[string]string
	}
	Steps []step
}

type step struct {
	Run, Uses, If string
	With          map[string]string
}

// imagePackages are what the image golang adds to Debian, besides Go.
const imagePackages = "ca-certificates,curl,gnupg,netbase,wget,git,openssh-client,procps,g++,gcc,libc6-dev,make," +
	"pkg-config"

// trustVariables tell npm and pip to trust Debian's roots, which a proxy in front of the registries may need.
var trustVariables = []string{"NODE_EXTRA_CA_CERTS=/etc/ssl/certs/ca-certificates.crt",
	"PIP_CERT=/etc/ssl/certs/ca-certificates.crt"}

// TestWorkflowsOnANewDebian runs the commands of GitHub's jobs as they are written, for the commit HEAD. Each job gets
// a new Debian, so that no program of this machine can hide that the job forgets to install it.
func TestWorkflowsOnANewDebian(t *testing.T) {
	need(t, "debootstrap", "apt-get", "micromamba")
	if os.Geteuid() != 0 {
		t.Skip("this needs root")
	}

	debian := newDebian(t, "bookworm", imagePackages)
	shell(t, debian, `cp -r /usr/local/share/ca-certificates usr/local/share; chroot . update-ca-certificates
		echo 127.0.0.1 localhost $(hostname) >etc/hosts`)

	for name := range strings.FieldsSeq(*jobs) {
		t.Run(name, func(t *testing.T) {
			path, parts, _ := strings.Cut(name, ":")
			workflow, jobName, _ := strings.Cut(path, "/")
			j := readJob(t, workflow, jobName)
			c := newContainer(t, debian, j)

			matrix := strings.NewReplacer("${{ matrix.part }}", "'"+strings.ReplaceAll(parts, ",", " ")+"'",
				"${{ matrix.half }}", "")
			for _, s := range j.Steps {
				switch {
				case s.If != "":
					t.Fatalf("this test cannot evaluate the condition %q", s.If)
				case s.Uses != "":
					c.use(s)
				case strings.HasPrefix(s.Run, ".ci/release source"):
					c.run(becomeARelease)
					c.run(s.Run)
				default:
					c.run(matrix.Replace(s.Run))
				}
			}
		})
	}
}

// becomeARelease does to any commit what CONTRIBUTING.md asks of a release's.
const becomeARelease = `make version VERSION=v1.2.3
	sed -i '0,/^## .*/s//## 1.2.3 (2000-01-01)/' CHANGELOG.md
	git -c user.name=test -c user.email=test@example.org commit --quiet --all --message 'release 1.2.3'`

func readJob(t *testing.T, workflow, name string) job {
	text, err := os.ReadFile("../../.github/workflows/" + workflow + ".yml")
	if err != nil {
		t.Fatal(err)
	}

	var file struct{ Jobs map[string]job }
	if err := yaml.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	return file.Jobs[name]
}

// container stands in for the one in which GitHub runs a job.
type container struct {
	t            *testing.T
	root, goroot string
	env          []string
}

func newContainer(t *testing.T, debian string, j job) *container {
	image := regexp.MustCompile(`^golang:(\d+\.\d+\.\d+)-bookworm$`).FindStringSubmatch(j.Container.Image)
	if image == nil {
		t.Fatalf("the job has the image %q, want one such as golang:1.2.3-bookworm", j.Container.Image)
	}

	c := &container{t: t, root: filepath.Join(t.TempDir(), "debian")}
	shell(t, debian, "cp -a . "+c.root+"; mkdir "+c.root+"/runner")

	goEnv := strings.Fields(shell(t, "/", "GOTOOLCHAIN=go"+image[1]+" go env GOROOT GOMODCACHE GOCACHE 2>/dev/null"))
	c.goroot = goEnv[0]
	c.env = append([]string{"OUTER_GOMODCACHE=" + goEnv[1], "OUTER_GOCACHE=" + goEnv[2],
		"PATH=/tools/bin:/usr/local/go/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
		"CI=true", "HOME=/github/home", "RUNNER_TEMP=/runner", "GOPATH=/go", "GOTOOLCHAIN=local"}, trustVariables...)
	for name, value := range j.Container.Env {
		c.env = append(c.env, name+"="+value)
	}

	return c
}

// run runs a step with the shell that GitHub uses in containers. Its output appears at once, because steps are long.
func (c *container) run(script string) {
	fmt.Println("$", script)
	command := exec.CommandContext(c.t.Context(), "unshare", "--mount", "--pid", "--kill-child", "testdata/enter.sh",
		c.root, c.goroot, "sh", "-ec", script)
	command.Env = c.env
	command.Stdout, command.Stderr = os.Stdout, os.Stderr

	if err := command.Run(); err != nil {
		c.t.Fatalf("%s: %v", script, err)
	}
}

// use does what an action does. The actions themselves download from GitHub.
func (c *container) use(s step) {
	action, version, _ := strings.Cut(s.Uses, "@")
	switch action {
	case "actions/checkout":
		depth := "--depth 1"
		if s.With["fetch-depth"] == "0" {
			depth = ""
		}
		shell(c.t, "../..", fmt.Sprintf(`git clone -q %s "file://$PWD" %[2]s; chown -R 1001 %[2]s`, depth,
			c.root+"/workspace"))
	case "actions/setup-node":
		// conda-forge has only some releases of each major version.
		c.install("nodejs=$(cut -d . -f 1 workspace/"+s.With["node-version-file"]+")", "node npm npx")
	case "dtolnay/rust-toolchain":
		c.install("rust="+version, "cargo rustc")
	case "mamba-org/setup-micromamba":
		shell(c.t, c.root, `install -D "$(command -v micromamba)" tools/bin/micromamba`)
	case "actions/upload-artifact":
		c.run("ls " + s.With["path"] + "/*")
	default:
		c.t.Fatalf("this test has no stand-in for the action %s", action)
	}
}

// install puts only the named programs of a package from conda-forge on the PATH, and not those of its dependencies.
// Packages remember their folder, so that has the same path inside and outside the container.
func (c *container) install(spec, programs string) {
	shell(c.t, c.root, fmt.Sprintf(`prefix=%s; micromamba create -q -y -p $prefix -c conda-forge %s
		mkdir -p tools/bin .$prefix; cp -a $prefix/. .$prefix
		for program in %s; do ln -s $prefix/bin/$program tools/bin; done`,
		filepath.Join(c.t.TempDir(), "package"), spec, programs))
}
