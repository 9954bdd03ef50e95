package main

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
)

// TestTheImageRunsLikeThatOfTheDockerfile matters because only the Dockerfile's image is tested in Docker.
func TestTheImageRunsLikeThatOfTheDockerfile(t *testing.T) {
	t.Chdir("../..")
	image, err := new(release).image(binary{os: "linux", arch: "amd64", path: os.DevNull})
	if err != nil {
		t.Fatal(err)
	}

	file, err := image.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}

	check := file.Config.Healthcheck
	command, _ := json.Marshal(check.Test[1:])
	got := fmt.Sprintf("USER %s\nHEALTHCHECK --interval=%v --start-period=%vm %s %s\nENTRYPOINT %q\n", file.Config.User,
		check.Interval, check.StartPeriod.Minutes(), check.Test[0], strings.ReplaceAll(string(command), ",", ", "),
		file.Config.Entrypoint)

	want, err := os.ReadFile("deploy/docker/release.Dockerfile")
	if err != nil || !strings.HasSuffix(string(want), got) {
		t.Errorf("the image has\n%s\nwant the end of\n%s%v", got, want, err)
	}
}
