package e2e

import (
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

// composeService is the part of a service that the test reads.
type composeService struct {
	Command     []string          `yaml:"command"`
	Volumes     []string          `yaml:"volumes"`
	Environment map[string]string `yaml:"environment"`
	Ports       []string          `yaml:"ports"`
	NetworkMode string            `yaml:"network_mode"`
}

// volume returns the volume mounted at a folder, or "".
func (s *composeService) volume(at string) string {
	for _, v := range s.Volumes {
		if parts := strings.Split(v, ":"); parts[1] == at {
			return parts[0]
		}
	}
	return ""
}

// issues reports whether a service issues certificates and therefore needs the CA.
func (s *composeService) issues() bool {
	return len(s.Command) > 0 && (s.Command[0] == "pki" || s.Command[0] == "cert")
}

// TestComposeKeys: only the containers that issue and renew certificates see the CA's keys. The one that stays has no
// network. Each other container sees only its own key. .ci/compose checks the running containers.
func TestComposeKeys(t *testing.T) {
	text, err := os.ReadFile("../../docker-compose.yml")
	if err != nil {
		t.Fatal(err)
	}

	var file struct {
		Services map[string]*composeService `yaml:"services"`
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}

	keys, cas := map[string][]string{}, []string{} // by volume; volumes of the CA
	for _, s := range file.Services {
		if !s.issues() {
			continue
		}

		cas = append(cas, s.volume("/ca"))
		switch {
		case s.Command[0] == "cert" && s.Command[1] == "agent":
			if s.NetworkMode != "none" {
				t.Error("the container that renews certificates has a network")
			}
		case s.Command[0] == "cert":
			keys[s.volume("/pki")] = append(keys[s.volume("/pki")], s.Command[2]+".key")
		}
	}

	running, data := 0, map[string]bool{}
	for name, s := range file.Services {
		if s.issues() {
			continue
		}

		running++
		for _, port := range s.Ports {
			if !strings.HasPrefix(port, "127.0.0.1:") {
				t.Errorf("%s publishes %s to other machines", name, port)
			}
		}

		own := path.Base(s.Environment["WAXWING_TLS_KEY"] + s.Environment["WAXWING_KEY"])
		var sees []string
		for _, v := range s.Volumes {
			volume, _, _ := strings.Cut(v, ":")
			if slices.Contains(cas, volume) {
				t.Errorf("%s sees the CA's keys", name)
			}
			sees = append(sees, keys[volume]...)
		}

		if !slices.Equal(sees, []string{own}) {
			t.Errorf("%s sees the keys %v, its own is %s", name, sees, own)
		}

		if v := s.volume("/data"); v != "" && data[v] {
			t.Errorf("%s shares its data folder", name)
		} else {
			data[v] = true
		}
	}

	if running != 6 || len(keys) != 4 {
		t.Errorf("%d services that stay, %d volumes with keys", running, len(keys))
	}
}

// TestDockerfiles: the image for users without Go needs no binary, and is otherwise the one that .ci/compose runs.
func TestDockerfiles(t *testing.T) {
	var ends []string
	for _, target := range []string{"release", "prebuilt"} {
		text, err := os.ReadFile("../../deploy/docker/" + target + ".Dockerfile")
		if err != nil {
			t.Fatal(err)
		}
		if needs := strings.Contains(string(text), "bin/"); needs != (target == "prebuilt") {
			t.Errorf("%s needs a binary in bin: %t", target, needs)
		}
		_, end, _ := strings.Cut(string(text), " /waxwing\n")
		ends = append(ends, end)
	}

	if ends[0] == "" || ends[0] != ends[1] {
		t.Errorf("after copying the binary, the files differ: %q", ends)
	}
}
