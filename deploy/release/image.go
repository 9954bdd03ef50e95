package main

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// writeImage writes one image for all Linux platforms, as a tar archive of an OCI image layout.
func (r *release) writeImage(binaries []binary) error {
	var images []mutate.IndexAddendum
	for _, b := range binaries {
		if b.os == "linux" {
			image, err := r.image(b)
			if err != nil {
				return err
			}
			platform := v1.Descriptor{Platform: &v1.Platform{OS: b.os, Architecture: b.arch}}
			images = append(images, mutate.IndexAddendum{Add: image, Descriptor: platform})
		}
	}

	if images == nil {
		return nil
	}

	dir, err := layout.Write(filepath.Join(r.work, "image"), empty.Index)
	if err != nil {
		return err
	}

	repository, err := imageRepository()
	if err != nil {
		return err
	}

	// containerd reads the image's name from its own annotation; the other one is the OCI standard.
	name := repository + ":" + r.version
	names := map[string]string{"io.containerd.image.name": name, "org.opencontainers.image.ref.name": name}
	if err := dir.AppendIndex(mutate.AppendManifests(empty.Index, images...), layout.WithAnnotations(names)); err != nil {
		return err
	}

	files, err := readTree(string(dir))
	if err != nil {
		return err
	}
	return create(r.path("image.oci.tar"), func(w io.Writer) error { return r.writeTar(w, "", files) })
}

// imageRepository returns the name of the image, without a tag. It comes from the chart, so that the two cannot differ.
func imageRepository() (string, error) {
	const name = "deploy/helm/waxwing/values.yaml"
	values, err := os.ReadFile(name)
	if err != nil {
		return "", err
	}

	m := regexp.MustCompile(`(?m)^  repository: (\S+)`).FindSubmatch(values)
	if m == nil {
		return "", fmt.Errorf("%s has no image.repository", name)
	}
	return string(m[1]), nil
}

// image builds the image of one platform. It has the same content as deploy/docker/release.Dockerfile produces.
func (r *release) image(b binary) (v1.Image, error) {
	program, err := os.ReadFile(b.path)
	licence, licenceErr := os.ReadFile("LICENSE")
	if err := cmp.Or(err, licenceErr); err != nil {
		return nil, err
	}

	files := []file{{name: "waxwing", data: program, mode: 0o755}, {name: "LICENSE", data: licence},
		{name: noticesName, data: notices(b.modules)}}

	// A new Docker volume inherits the owner of its mount point, so these folders belong to the image's user. That is
	// 65532, the unprivileged user of the Dockerfile.
	for _, folder := range []string{"ca/", "data/", "pki/", "tmp/"} {
		files = append(files, file{name: folder, mode: 0o755, owner: 65532})
	}

	var content bytes.Buffer
	if err := r.writeTar(&content, "", files); err != nil {
		return nil, err
	}

	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(content.Bytes())), nil }
	layer, err := tarball.LayerFromOpener(open, tarball.WithMediaType(types.OCILayer), tarball.WithCompressedCaching)
	if err != nil {
		return nil, err
	}

	base := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	base, err = mutate.ConfigFile(base, &v1.ConfigFile{OS: b.os, Architecture: b.arch, Created: v1.Time{Time: r.time},
		RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{User: "65532:65532", Entrypoint: []string{"/waxwing"}, Env: []string{"PATH=/"},
			Healthcheck: healthcheck(), Labels: map[string]string{"org.opencontainers.image.version": r.version}}})
	if err != nil {
		return nil, err
	}
	return mutate.AppendLayers(base, layer)
}

// healthcheck returns the Dockerfile's HEALTHCHECK.
func healthcheck() *v1.HealthConfig {
	return &v1.HealthConfig{Test: []string{"CMD", "/waxwing", "healthcheck", "--container"}, Interval: 5 * time.Second,
		StartPeriod: 5 * time.Minute}
}
